package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// summed has a checkpoint often, so that a restart writes nothing again that was damaged.
func summed(o *replica.Options) { o.SegmentBytes, o.CheckpointInterval = 4<<20, time.Second }

// stored returns what is on a node's disk of an object, behind its agent.
func (c *Cluster) stored(node uint64, vol volume.ID, f volume.Attr, off int64, n int) []byte {
	c.t.Helper()
	b := make([]byte, n)
	if _, err := c.objectFile(node, vol, f).ReadAt(b, off); err != nil {
		c.t.Fatal(err)
	}
	return b
}

// readSlots reads what writeSlots wrote with seed 0 through all nodes.
func (c *Cluster) readSlots(vol volume.ID, f volume.Attr, slots int) {
	c.t.Helper()
	for i := range c.nodes {
		node := uint64(i + 1)
		if c.Node(node) == nil {
			continue
		}
		for slot := range slots {
			res, err := c.Do(node, vol, readOp(f, uint64(slot)*65536, 65536), 5*time.Second)
			if err != nil || res.Err != volume.OK || !bytes.Equal(res.Data, pattern(slot)) {
				c.t.Fatalf("slot %d through node %d: %v, errno %d, not what was written", slot, node, err, res.Err)
			}
		}
	}
}

// Goal: bytes that a primary's disk has changed are answered by nobody: each read gives what was written, and the replica has
// it again, also with one of the others away, without a change of primary. Method: a byte in each of three extents is changed.
func TestCluster_ReadRepairs(t *testing.T) {
	t.Parallel()
	for _, away := range []bool{false, true} {
		t.Run(fmt.Sprintf("one away %t", away), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 91, 3, summed)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.writeSlots(1, vol, f, 40, 0)
				time.Sleep(3 * time.Second)
				primary := c.Primary(vol)
				if away {
					c.Crash(primary%3 + 1)
				}
				for _, off := range []int64{9, 1<<20 + 5000, 2<<20 + 400_000} {
					c.damage(primary, vol, f, off, "!")
				}
				c.readSlots(vol, f, 40)
				if now := c.Primary(vol); now != primary {
					t.Errorf("node %d was the primary, and node %d is", primary, now)
				}
				if !bytes.Equal(c.stored(primary, vol, f, 0, 65536), pattern(0)) {
					t.Error("the replica is damaged still")
				}
			})
		})
	}
}

// Goal: a primary that has just been started answers no damaged bytes either. Method: all nodes lose power, each has other
// blocks damaged, and all are read as soon as there is a primary.
func TestCluster_ReadRepairsAfterStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 95, 3, summed)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 3, 0)
		time.Sleep(3 * time.Second)
		for node := uint64(1); node <= 3; node++ {
			c.Crash(node)
		}
		for node := uint64(1); node <= 3; node++ {
			c.damage(node, vol, f, int64(node-1)*65536+9, "!")
		}
		for node := uint64(1); node <= 3; node++ {
			c.Start(node)
		}
		c.readSlots(vol, f, 3)
	})
}

// Goal: a block that was written to in part after it was damaged, so that its checksum says no more than that, becomes what
// the others have.
func TestCluster_ReadRepairsByMost(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 92, 3, summed)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 20, 0)
		time.Sleep(3 * time.Second)
		c.damage(c.Primary(vol), vol, f, 9, "!")
		part := []byte("part")
		if res, err := c.Do(2, vol, writeOp(f, 100, part), time.Second); err != nil || res.Err != volume.OK {
			t.Fatal(err, res.Err)
		}
		want := pattern(0)
		copy(want[100:], part)
		for node := uint64(1); node <= 3; node++ {
			if res, err := c.Do(node, vol, readOp(f, 0, 65536), 5*time.Second); err != nil || !bytes.Equal(res.Data, want) {
				t.Errorf("through node %d: %v, errno %d, not what was written", node, err, res.Err)
			}
		}
		c.sameEverywhere(vol)
	})
}

// Goal: where no replica has the right bytes the read fails, in time, and nothing but that, also where there is one replica; a
// write of the block makes it good.
func TestCluster_ReadRefused(t *testing.T) {
	t.Parallel()
	for _, size := range []int{1, 3} {
		t.Run(fmt.Sprintf("%d replicas", size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 93, size, summed)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.writeSlots(1, vol, f, 20, 0)
				time.Sleep(3 * time.Second)
				for node := range size {
					c.damage(uint64(node+1), vol, f, 9, string(rune('x'+node)))
				}
				began := time.Now()
				res, err := c.Do(1, vol, readOp(f, 0, 65536), 20*time.Second)
				if took := time.Since(began); err != nil || res.Err != volume.EIO || len(res.Data) > 0 || took > 10*time.Second {
					t.Errorf("%v, errno %d, %d bytes, after %s", err, res.Err, len(res.Data), took)
				}
				if res, err := c.Do(1, vol, readOp(f, 65536, 65536), time.Second); err != nil || !bytes.Equal(res.Data, pattern(1)) {
					t.Errorf("the next slot: %v, errno %d", err, res.Err)
				}
				c.writeSlots(1, vol, f, 1, 0)
				c.readSlots(vol, f, 20)
			})
		})
	}
}

// Goal: a replica that is created again gets no damaged bytes from a primary that has some. Method: the volume moves to a node that
// has none of it, and nothing is read before.
func TestCluster_MoveRepairs(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 94, 4, summed)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 40, 0)
		time.Sleep(3 * time.Second)
		primary, from, to := c.Primary(vol), uint64(0), uint64(0)
		for node := uint64(1); node <= 4; node++ {
			_, has, _ := c.Node(node).Digest(vol)
			switch {
			case !has:
				to = node
			case node != primary:
				from = node
			}
		}
		c.damage(primary, vol, f, 1<<20+5000, "!")
		c.move(1, fmt.Sprintf("node%d", from), fmt.Sprintf("node%d", to))
		for _, node := range []uint64{primary, to} {
			if !bytes.Equal(c.stored(node, vol, f, 1<<20, 65536), pattern(16)) {
				t.Errorf("node %d has damaged bytes", node)
			}
		}
	})
}

// endWithOwnCRC changes a block's last bytes so that it has the same CRC-32C as all other such blocks.
func endWithOwnCRC(block []byte) {
	end := len(block) - crc32.Size
	binary.LittleEndian.PutUint32(block[end:], crc32.Checksum(block[:end], crc32.MakeTable(crc32.Castagnoli)))
}

// Goal: a primary never repairs a block with an older version that has the same checksum. Method: the
// primary keeps CRCs, as for a downgrade, and the block ends with its own, like PostgreSQL's pg_control.
// The replica that is asked first has a slow log, and has not applied the last write.
func TestCluster_ReadRepairSkipsOlderVersion(t *testing.T) {
	t.Parallel()
	version := func(n int) []byte {
		block := make([]byte, blockBytes)
		copy(block, fmt.Sprintf("checkpoint %08d", n))
		endWithOwnCRC(block)
		return block
	}
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 96, 3, summed)
		vol := c.Volume("v")
		c.Transfer(vol, 1)
		c.wait("the change to CRCs", func() bool {
			c.gather()
			d, err := c.Node(1).PrepareDowngrade("0.5.0")
			c.must(err)
			return len(d.Obstacles) == 0 && d.WaitsFor == ""
		})
		f := c.create(vol, "f")
		write := func(n int) {
			if res, err := c.Do(1, vol, writeOp(f, 0, version(n)), time.Second); err != nil || res.Err != volume.OK {
				t.Fatal(err, res.Err)
			}
		}
		write(1)
		time.Sleep(3 * time.Second)
		c.slowDisk(2, time.Second)
		write(2)
		time.Sleep(100 * time.Millisecond)
		if !bytes.Equal(c.stored(2, vol, f, 0, blockBytes), version(1)) {
			t.Fatal("node 2 does not lag")
		}
		c.damage(1, vol, f, 0, "!")
		if res, err := c.Do(1, vol, readOp(f, 0, blockBytes), 5*time.Second); err != nil || !bytes.Equal(res.Data, version(2)) {
			t.Errorf("the read returns %.19q: %v, errno %d", res.Data, err, res.Err)
		}
	})
}

// Goal: a vote without the only good copy fails no read, although all replicas are up to date at its end.
// Method: the node with that copy returns while a slow log delays the vote of the other two.
func TestCluster_ReadRepairAsksReturningReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 97, 3, summed)
		vol := c.Volume("v")
		c.Transfer(vol, 1)
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 1, 0)
		time.Sleep(3 * time.Second)
		c.Crash(2)
		time.Sleep(time.Second)
		c.damage(1, vol, f, 9, "!")
		c.damage(3, vol, f, 9, "?")
		c.slowDisk(3, 400*time.Millisecond)
		time.AfterFunc(50*time.Millisecond, func() { c.Start(2) })
		if res, err := c.Do(1, vol, readOp(f, 0, 65536), 10*time.Second); err != nil || !bytes.Equal(res.Data, pattern(0)) {
			t.Errorf("the read returns %d bytes: %v, errno %d", len(res.Data), err, res.Err)
		}
	})
}

// Goal: a read waits for the only good copy in each absence of its node, but only the first read of an absence does.
// Method: that node is away for long, returns, and restarts within the same minute.
func TestCluster_ReadRepairWaitsInEachAbsence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 98, 3, summed)
		vol := c.Volume("v")
		c.Transfer(vol, 1)
		files := []volume.Attr{c.create(vol, "f"), c.create(vol, "g"), c.create(vol, "h")}
		for _, f := range files {
			c.writeSlots(1, vol, f, 1, 0)
		}
		time.Sleep(3 * time.Second)
		readDamaged := func(f volume.Attr) (succeeds bool, took time.Duration) {
			c.damage(1, vol, f, 9, "!")
			c.damage(3, vol, f, 9, "?")
			began := time.Now()
			res, err := c.Do(1, vol, readOp(f, 0, 65536), 10*time.Second)
			return err == nil && bytes.Equal(res.Data, pattern(0)), time.Since(began)
		}

		c.Crash(2)
		time.Sleep(time.Second)
		if succeeds, took := readDamaged(files[0]); succeeds || took < 3*time.Second {
			t.Errorf("the first read of an absence takes %s, and succeeds: %t", took, succeeds)
		}
		if succeeds, took := readDamaged(files[1]); succeeds || took > time.Second {
			t.Errorf("the second read of an absence takes %s, and succeeds: %t", took, succeeds)
		}
		c.Start(2)
		time.Sleep(10 * time.Second)

		c.Crash(2)
		time.Sleep(time.Second)
		time.AfterFunc(time.Second, func() { c.Start(2) })
		if succeeds, took := readDamaged(files[2]); !succeeds {
			t.Errorf("a read during the restart fails after %s", took)
		}
	})
}
