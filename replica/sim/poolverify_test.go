package sim

import (
	"context"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// verification returns the state of a volume's latest verification.
func (c *poolCase) verification(vol volume.ID) verify.Status {
	for _, v := range c.Node(1).Status(context.Background()).Volumes {
		if v.ID == vol && v.Verify != nil {
			return *v.Verify
		}
	}
	return verify.Status{}
}

// Goal: a scheduled verification starts while a long one is running in another pool.
func TestPool_VerifySchedule(t *testing.T) {
	t.Parallel()
	withPools(t, 11, 3, func(_ *testing.T, c *poolCase) {
		c.eventually("fast is verified during the verification of bulk", func() bool {
			bulk, fast := c.verification(c.bulk), c.verification(c.fast)
			return bulk.State == verify.Running && fast.State == verify.Done && fast.Began.After(bulk.Began.Add(2*time.Second))
		})
	}, func(o *replica.Options) { o.VerifyInterval, o.VerifyBytesPerSecond = 10*time.Second, 64<<10 })
}

// Goal: the data in one pool does not raise the rate in another.
func TestPool_VerifyRate(t *testing.T) {
	t.Parallel()
	const interval = 20 * time.Second
	withPools(t, 12, 3, func(t *testing.T, c *poolCase) {
		file := c.create(c.fast, "image")
		for slot := range 32 {
			_, err := c.Do(1, c.fast, writeOp(file, uint64(slot)*65536, pattern(slot)), mostWait)
			c.must(err)
		}
		guest := c.startGuests(c.fast, c.create(c.fast, "steady"), blockBytes, 200*time.Millisecond, 1) // an idle pool has no limit
		defer guest.stop()
		var v verify.Status
		c.eventually("fast is verified", func() bool {
			v = c.verification(c.fast)
			return v.State == verify.Done && v.TotalBytes >= 2*mib
		})
		// The first of its two MiB takes a quarter of the interval. The data of both pools would make that a 16th.
		if took := v.Ended.Sub(*v.Began); took < interval/5 {
			t.Errorf("the verification took %s", took)
		}
	}, func(o *replica.Options) {
		o.VerifyInterval, o.VerifyBytesPerSecond, o.VerifyRateFollowsData = interval, 1024, true
	})
}

// Goal: reading back a replica's files on a slow disk holds up no verification in another pool, and a read
// error in them counts for their pool.
func TestPool_FileCheck(t *testing.T) {
	t.Parallel()
	withPools(t, 13, 3, func(t *testing.T, c *poolCase) {
		c.hdd(2).trouble.set(func(t *trouble) { t.open, t.read = 4*time.Second, replica.VolumeDir(c.bulk)+"/"+volume.CheckpointFile })
		c.must(c.Node(1).Verify(t.Context(), "bulk", replica.VerifyRequest{}))
		time.Sleep(time.Second)
		c.must(c.Node(1).Verify(t.Context(), "fast", replica.VerifyRequest{}))
		c.eventually("fast is verified", func() bool { return c.verification(c.fast).State == verify.Done })
		if v := c.verification(c.fast); v.Ended.Sub(*v.Began) > time.Second {
			t.Errorf("the verification in the other pool took %s", v.Ended.Sub(*v.Began))
		}
		c.eventually("bulk is verified", func() bool { return c.verification(c.bulk).State == verify.Done })
		if pools := c.Node(2).Pools(); pools[0].ReadErrors != 0 || pools[1].ReadErrors != 1 {
			t.Errorf("the pools are %+v", pools)
		}
		c.hdd(2).trouble.clear()
	})
}

// Goal: the space that Proxmox asks for is that of the volume's pool, also on a node without that pool.
func TestPool_SpaceForProxmox(t *testing.T) {
	t.Parallel()
	withPools(t, 14, 4, func(t *testing.T, c *poolCase) {
		const size = 7 << 40
		for id := range uint64(3) {
			c.hdd(id + 1).SetSpace(size)
		}
		time.Sleep(5 * time.Second)
		for _, node := range []uint64{1, 4} {
			for name, inPool := range map[string]bool{"bulk": true, "fast": false} {
				s, err := c.Node(node).Service(t.Context(), name)
				c.must(err)
				if free := s.Space.FreeBytes; free == 0 || (free <= size && free > size-1<<30) != inPool {
					t.Errorf("node %d reports %+v for %s", node, s.Space, name)
				}
			}
		}
	})
}
