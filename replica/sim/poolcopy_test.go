package sim

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"trinas/replica/volume"
)

// copyPool returns a new disk with the present files of a node's pool hdd.
func (c *poolCase) copyPool(node uint64) *poolDisk {
	d := c.newPoolDisk(node)
	c.must(copyFolder(c.hdd(node).FS(), d.FS(), "."))
	return d
}

// Goal: copies that are mounted over the pools lose none of the writes that follow.
func TestPool_CopyMountedOver(t *testing.T) {
	t.Parallel()
	withPools(t, 1, 3, func(t *testing.T, c *poolCase) {
		time.Sleep(time.Minute)
		for id := uint64(1); id <= 3; id++ {
			c.mount(id, "hdd", c.copyPool(id))
			time.Sleep(10 * time.Second)
			c.awaitProblems()
		}
		for slot := range c.want {
			c.write(1, slot, 500+slot)
		}
		time.Sleep(time.Minute)
		for id := uint64(1); id <= 3; id++ {
			c.Restart(id)
			c.awaitProblems()
		}
		c.checkImage(1)
	}, often)
}

// Goal: a copy that lacks acknowledged writes never serves its older bytes, and the old disks bring them back.
// Method: the copy lacks an overwrite, which is in the log, and an indirect write, which is not. They are either
// newer than the last checkpoint or older.
func TestPool_OutdatedCopyMountedOver(t *testing.T) {
	t.Parallel()
	for _, nodes := range []uint64{1, 3} {
		for _, age := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprintf("%d nodes after %s", nodes, age), func(t *testing.T) {
				withPools(t, 2, 3, func(t *testing.T, c *poolCase) { c.mountOutdatedCopies(nodes, age) }, often, largeEntries)
			})
		}
	}
}

func (c *poolCase) mountOutdatedCopies(nodes uint64, age time.Duration) {
	time.Sleep(time.Minute)
	disks := map[uint64]*poolDisk{}
	for _, id := range nodesUpTo(nodes) {
		disks[id] = c.copyPool(id)
	}
	swap := func() {
		for _, id := range nodesUpTo(nodes) {
			disks[id] = c.mount(id, "hdd", disks[id])
		}
	}
	c.write(1, 0, 700)
	c.extend(0)
	c.requireIndirectWrites()
	time.Sleep(age)
	read := func(mustSucceed bool) {
		for offset, want := range map[uint64][]byte{0: pattern(700), poolImageBytes: mibOf(0)[:65536]} {
			res, err := c.Do(1, c.bulk, readOp(c.image, offset, 65536), mostWait)
			if served := err == nil && res.Err == volume.OK; served && !bytes.Equal(res.Data, want) {
				c.t.Fatalf("a read at %d has old bytes", offset)
			} else if !served && mustSucceed {
				c.t.Fatalf("a read at %d: errno %d, %v", offset, res.Err, err)
			}
		}
	}
	swap()
	for range 10 {
		read(nodes == 1)
		time.Sleep(time.Second)
	}
	if nodes > 1 {
		swap()
		time.Sleep(10 * time.Minute)
	}
	read(true)
	c.readImage(1)
}
