package sim

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

func (c *Cluster) setQuota(node, size uint64, force bool) error {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	err := c.Node(node).SetQuota(ctx, "v", size, force)
	time.Sleep(time.Second) // the primary has applied it
	return err
}

func (c *Cluster) mustRefuse(err error, words string) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		c.t.Errorf("got %v, want an error with %q", err, words)
	}
}

// Goal: a volume stops at its quota while its neighbour continues, on any primary and after a power
// failure. Clients see the quota as its size, and deleting or raising the quota helps at once.
func TestQuota(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const quota = 16 * mib
		c := New(t, 3701, 3, largeEntries)
		vol, neighbour := c.Volume("v"), newFiller(c, c.Volume("neighbour"), "f")
		c.mustRefuse(c.setQuota(1, 500, false), "with its unit")
		c.Crash(3)
		c.mustRefuse(c.setQuota(1, quota, false), "node node3 does not answer")
		c.Start(3)
		c.waitUpToDate(vol)
		c.must(c.setQuota(1, quota+1, false))
		size := func() volume.Space {
			s, err := c.Node(2).Service(context.Background(), "v")
			c.must(err)
			return s.Space
		}
		if s := size(); s.TotalBytes != quota {
			t.Errorf("the empty volume has the size %d", s.TotalBytes)
		}

		f, large := newFiller(c, vol, "f"), c.create(vol, "large")
		fill := func(off, n uint64, want volume.Errno) {
			t.Helper()
			if res, err := c.Do(1, vol, writeOp(large, off, bytes.Repeat([]byte{1}, int(n))), time.Minute); err != nil || res.Err != want {
				t.Fatalf("write at %d: %v, errno %d, want %d", off, err, res.Err, want)
			}
		}
		for i := range uint64(15) {
			fill(i*mib, mib/2, volume.OK)
			fill(i*mib+mib/2, mib/2, volume.OK)
			if i == 13 {
				c.mustReport(2, replica.Warning, "volume-near-quota", "85 % of its quota of 16 MiB")
			}
		}
		fill(15*mib, mib, volume.ENOSPC)
		fill(15*mib, mib-blockBytes, volume.OK)
		for node := uint64(1); node <= 3; node++ {
			c.Transfer(vol, node)
			f.grow(volume.ENOSPC)
			neighbour.grow(volume.OK)
		}
		if s := size(); s.TotalBytes != quota || s.FreeBytes != 0 {
			t.Errorf("the full volume has %+v", s)
		}
		time.Sleep(2 * time.Second)
		c.mustReport(2, replica.Critical, "volume-full", "has reached its quota of 16 MiB")
		c.mustRefuse(c.setQuota(2, quota/2, false), "it already uses 16 MiB")

		for node := uint64(1); node <= 3; node++ {
			c.Crash(node)
		}
		c.Start(1)
		c.Start(2)
		c.Primary(vol)
		f.expect(1, 100, volume.ENOSPC)
		c.must(c.setQuota(2, 2*quota, false)) // a node may be down now
		f.expect(1, 100, volume.OK)
		c.must(c.setQuota(2, quota/2, true))
		f.expect(1, 101, volume.ENOSPC)
		if res, err := c.Do(1, vol, volume.Op{Kind: volume.Remove, File: volume.RootID, Gen: 1, Name: "large"}, time.Minute); err != nil || res.Err != volume.OK {
			t.Fatalf("remove: %v, errno %d", err, res.Err)
		}
		f.expect(1, 101, volume.OK)
		c.must(c.setQuota(1, 0, false))
		if s := size(); s.TotalBytes <= 2*quota {
			t.Errorf("without a quota the volume has %+v", s)
		}
	})
}

// Goal: status gives the size and the age of what a replica lacks, also for a former primary, whose
// position the new one does not know.
func TestStatus_Lag(t *testing.T) {
	t.Parallel()
	for _, down := range []uint64{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 3702, 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			c.Transfer(vol, 1)
			c.fill(3, vol, f, 200, 1)
			time.Sleep(time.Minute)
			c.Crash(down)
			c.fill(3, vol, f, 100, 2)
			time.Sleep(time.Minute)
			r := c.status(3).Volumes[0].Replicas[down-1]
			if r.LagBytes < 100*blockBytes || r.LagBytes > 110*blockBytes || r.LagSec < 58 || r.LagSec > 62 || r.LagAtLeast != (down == 1) {
				t.Errorf("node %d lacks 100 blocks of a minute ago: %+v", down, r)
			}
			c.Start(down)
			c.waitUpToDate(vol)
			if r := c.status(3).Volumes[0].Replicas[down-1]; r.LagBytes != 0 || r.LagSec != 0 || r.LagAtLeast {
				t.Errorf("node %d has caught up: %+v", down, r)
			}
		})
	}
}
