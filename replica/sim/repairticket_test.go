package sim

import (
	"bytes"
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: large writes that need a repair do not keep that repair out of the log, and hold up no other image.
// Method: the primary has lost a snapshot's object with its checksums, so only a Repair entry can restore
// it. More large writes than the queue admits begin in the middle of its blocks.
func TestRepair_NeedsNoTicketOfWaitingWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes, stride = 16, 2 * volume.ExtentBytes
		c := New(t, 96, 3, summed)
		vol := c.Volume("v")
		f, other := c.create(vol, "f"), c.create(vol, "other")
		write := func(node uint64, f volume.Attr, off uint64, data []byte) {
			if res, err := c.Do(node, vol, writeOp(f, off, data), 10*time.Second); err != nil || res.Err != volume.OK {
				t.Errorf("write at %d through node %d: %v, errno %d", off, node, err, res.Err)
			}
		}
		for i := range writes {
			write(1, f, uint64(i)*stride, pattern(i))
		}
		c.must(c.Node(1).TakeSnapshot(context.Background(), "v", "monday", []string{"f"}))
		time.Sleep(3 * time.Second)
		c.loseObject(1, vol, f)
		c.awaitUpToDate(vol)
		c.Transfer(vol, 1)

		var guests sync.WaitGroup
		for i := range writes {
			guests.Go(func() { write(1, f, uint64(i)*stride+512, bytes.Repeat([]byte{8}, 128<<10)) })
		}
		guests.Go(func() { write(2, other, 0, make([]byte, 1<<20)) })
		guests.Wait()
		for i := range writes {
			want := append(pattern(i)[:512], 8)
			if res, err := c.Do(1, vol, readOp(f, uint64(i)*stride, 513), 5*time.Second); err != nil || !bytes.Equal(res.Data, want) {
				t.Errorf("read %d: %v, errno %d", i, err, res.Err)
			}
		}
	})
}
