package sim

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

const (
	recordBytes    = 128 << 10
	recordReadTime = 20 * time.Millisecond
)

// coldRecords makes the first access to each record of a node's only object wait for a read, as ZFS
// does. The disk serves any number of reads at once. It returns the total time that writes have waited.
func (c *Cluster) coldRecords(node uint64) (waited *atomic.Int64) {
	var cachedAt sync.Map
	waited = new(atomic.Int64)
	c.nodes[node-1].disk.OnOp(func(op, name string, off, _ int64) error {
		if (op == "prefetch" || op == "write") && strings.Contains(name, "/objects/") {
			at, _ := cachedAt.LoadOrStore(off/recordBytes, time.Now().Add(recordReadTime))
			if wait := time.Until(at.(time.Time)); wait > 0 && op == "write" {
				time.Sleep(wait)
				waited.Add(int64(wait))
			}
		}
		return nil
	})
	return waited
}

// Goal: small writes on ZFS do not wait for each other's reads: on the primary, on a secondary, on one
// that catches up, and in a replay.
func TestPrefetch_ZFS(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const depth, writes = 32, 3 * volume.PrefetchEntries
		c := New(t, 1, 3, func(o *replica.Options) { o.CheckpointInterval, o.LogBytes = time.Hour, 256*mib })
		for _, m := range c.nodes {
			m.disk.SetZFSReplay(true)
		}
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.Transfer(vol, 1)
		c.Crash(3)
		waits := map[string]*atomic.Int64{"the primary": c.coldRecords(1), "a secondary": c.coldRecords(2)}
		var guests sync.WaitGroup
		for first := range uint64(depth) {
			guests.Go(func() {
				for i := first; i < writes; i += depth {
					op := writeOp(f, i*recordBytes+first*blockBytes, bytes.Repeat([]byte{1}, blockBytes))
					if res, err := c.Do(1, vol, op, mostWait); err != nil || res.Err != volume.OK {
						t.Errorf("write: %v, errno %d", err, res.Err)
					}
				}
			})
		}
		guests.Wait()
		waits["catching up"] = c.coldRecords(3)
		c.Start(3)
		time.Sleep(writes * recordReadTime)
		c.Crash(2)
		waits["a replay"] = c.coldRecords(2)
		c.Start(2)
		time.Sleep(writes * recordReadTime)
		for name, waited := range waits {
			reads := waited.Load() / int64(recordReadTime)
			if t.Logf("%s: %d writes have waited for as long as %d reads take", name, writes, reads); reads == 0 || reads > writes/8 {
				t.Fail()
			}
		}
	})
}
