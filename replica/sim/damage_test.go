package sim

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
)

// damageCheckpoint changes one byte of a replica's checkpoint while its node is down.
func (c *Cluster) damageCheckpoint(node uint64, vol volume.ID) {
	c.t.Helper()
	c.Crash(node)
	if err := c.flipCheckpoint(node, vol); err != nil {
		c.t.Fatal(err)
	}
	c.Start(node)
}

func (c *Cluster) flipCheckpoint(node uint64, vol volume.ID) error {
	file, err := c.nodes[node-1].disk.FS().Sub(replica.VolumeDir(vol)).Open("checkpoint", disk.ReadWrite)
	if err != nil {
		return err
	}
	return errors.Join(flipByte(file, 100), file.Sync(), file.Close())
}

// flip changes a byte of an object on a node's disk, behind its agent. One that is zero may be a hole's, which no disk
// can change.
func (c *Cluster) flip(node uint64, vol volume.ID, f volume.Attr, off int64) error {
	file, err := c.openObject(node, vol, f)
	if err != nil {
		return err
	}
	defer file.Close()
	return flipSet(file, off)
}

// flipSum does the same to a block's checksum, where those of the object have a file.
func (c *Cluster) flipSum(node uint64, vol volume.ID, f volume.Attr, block int64) error {
	fsys := c.nodes[node-1].disk.FS().Sub(replica.VolumeDir(vol) + "/sums")
	epochs, err := fsys.List(".")
	if err != nil || len(epochs) == 0 {
		return errors.Join(errors.New("there are no checksums"), err)
	}
	file, err := fsys.Open(fmt.Sprintf("%s/%016x", epochs[0], uint64(f.File)), disk.ReadWrite)
	if err != nil {
		return err
	}
	defer file.Close()
	return flipSet(file, block*4)
}

// flipSet is flipByte of one that is not zero.
func flipSet(file disk.File, off int64) error {
	b := make([]byte, 1)
	if _, err := file.ReadAt(b, off); err != nil || b[0] == 0 {
		return errors.Join(errors.New("there is nothing to damage"), err)
	}
	return flipByte(file, off)
}

func flipByte(file disk.File, off int64) error {
	b := make([]byte, 1)
	if _, err := file.ReadAt(b, off); err != nil {
		return err
	}
	b[0] ^= 1
	_, err := file.WriteAt(b, off)
	return err
}

// Goal: a checkpoint that is damaged is never served: its replica stays out of service, and says which file, where
// and what to do, while its node serves through the others. Method: one byte is changed while the node is down.
func TestCluster_CheckpointDamaged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 67, 3, func(o *replica.Options) { o.CheckpointInterval = time.Second })
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.writeSlots(1, vol, f, 4, 0)
		time.Sleep(5 * time.Second)
		bad := c.Primary(vol)
		c.damageCheckpoint(bad, vol)
		time.Sleep(5 * time.Minute) // tried again, in vain
		state, reason := c.replicaState(vol, bad)
		if state != "Failed" {
			t.Errorf("a replica whose checkpoint is damaged is %s", state)
		}
		for _, part := range []string{replica.VolumeDir(vol) + "/checkpoint", "at byte 32", "trinas volume rebuild v"} {
			if !strings.Contains(reason, part) {
				t.Errorf("the reason %q does not say %q", reason, part)
			}
		}
		c.writeSlots(bad, vol, f, 4, 50)
		res, err := c.Do(bad, vol, readOp(f, 0, 65536), time.Second)
		if err != nil || res.Err != volume.OK || string(res.Data) != string(pattern(50)) {
			t.Errorf("read through node %d: %v, errno %d", bad, err, res.Err)
		}
	})
}

// Goal: a replica whose checkpoint is lost gets no empty one in its place, even if it has no objects.
// Method: the volume's only file has no data, the log is compacted, and the checkpoint is removed
// while the node is down.
func TestCluster_CheckpointLostWithoutObjects(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 68, 3, func(o *replica.Options) { o.LogBytes, o.CheckpointInterval = mib, time.Second })
		vol := c.Volume("v")
		f := c.create(vol, "f")
		for range 40 {
			_, err := c.Do(1, vol, writeOp(f, 0, make([]byte, 65536)), time.Second)
			c.must(err)
		}
		time.Sleep(3 * time.Second)
		c.create(vol, "g") // the next frame of the log records the compaction
		time.Sleep(time.Second)
		c.Crash(2)
		fsys := c.nodes[1].disk.FS().Sub(replica.VolumeDir(vol))
		c.must(errors.Join(fsys.RemoveAll("objects"), removeFile(fsys, volume.CheckpointFile)))
		c.Start(2)
		state, reason := c.replicaState(vol, 2)
		if state != "Failed" || !strings.Contains(reason, "checkpoint is missing") || !strings.Contains(reason, "trinas volume rebuild v") {
			t.Errorf("the replica is %s: %s", state, reason)
		}
		if _, err := fsys.Stat(volume.CheckpointFile); err == nil {
			t.Error("the start has created a checkpoint")
		}
	})
}
