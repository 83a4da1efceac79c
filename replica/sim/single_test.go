package sim

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
	"trinas/test/need"
)

// Goal: while a node starts, a request for a volume that it has the only replica of waits until
// the replica is open; it is never told that there is no such volume (NFS3ERR_STALE would fail
// the guest).
func TestCluster_SingleReplicaRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 9, 1)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		data := bytes.Repeat([]byte{9}, 4096)
		for round := range 20 {
			done := make(chan error, 1)
			c.Crash(1)
			c.Start(1)
			go func() {
				res, err := c.Do(1, vol, writeOp(f, 0, data), 30*time.Second)
				if err == nil && res.Err != volume.OK {
					t.Errorf("errno %d", res.Err)
				}
				done <- err
			}()
			if err := <-done; err != nil {
				t.Fatalf("round %d: write while starting: %v", round, err)
			}
		}
	})
}

// Goal: a start that applied a quarter of the log's limit or more makes a checkpoint at once, and any other waits for its
// time: crashes that follow each other closely do not each find more to apply.
func TestCluster_CheckpointAfterReplay(t *testing.T) {
	t.Parallel()
	for slots, much := range map[int]bool{40: false, 96: true} { // of 64 KiB, and a quarter is 4 MiB
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 10, 1, func(o *replica.Options) {
				o.SegmentBytes, o.LogBytes, o.CheckpointInterval = 1<<20, 16<<20, time.Hour
			})
			vol := c.Volume("v")
			f := c.create(vol, "f")
			checkpoints := func() int {
				st, err := c.nodes[0].disk.FS().Sub(replica.VolumeDir(vol)).Stat("checkpoint")
				if err != nil {
					t.Fatal(err)
				}
				return int(st.SizeBytes)
			}
			empty := checkpoints()
			c.writeSlots(1, vol, f, slots, 0)
			for range 2 {
				c.Crash(1)
				c.Start(1)
				time.Sleep(5 * time.Second)
			}
			if made := checkpoints() != empty; made != much {
				t.Errorf("%d slots: a checkpoint was made: %v", slots, made)
			}
		})
	}
}

// Goal: a volume that nobody uses leaves the disk alone, but for one checkpoint after a start. Method: what is done to the files
// of its directory in ten minutes.
func TestCluster_IdleVolume(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 11, 3)
		vol := c.Volume("v")
		c.writeSlots(1, vol, c.create(vol, "f"), 4, 0)
		time.Sleep(5 * time.Minute)
		done := map[string]int{}
		c.nodes[0].disk.OnOp(func(op, path string, _, _ int64) error { // one at a time
			if strings.HasPrefix(path, replica.VolumeDir(vol)) {
				done[op]++
			}
			return nil
		})
		time.Sleep(10 * time.Minute)
		if c.nodes[0].disk.OnOp(nil); len(done) > 0 {
			t.Errorf("it was not left alone: %v", done)
		}
		c.writeSlots(1, vol, c.create(vol, "g"), 4, 0)
	})
}

// Goal: volumes that nobody uses cost little, however many there are: their heartbeats are few and leave together. They keep their
// primaries, and answer at once when they are used again.
func TestCluster_Rest(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 12, 3)
		const volumes = 9
		files := map[volume.ID]volume.Attr{}
		for i := range volumes {
			vol := c.Volume(fmt.Sprint("v", i))
			files[vol] = c.create(vol, "f")
		}
		time.Sleep(time.Minute)
		primaries := map[volume.ID]uint64{}
		for vol := range files {
			primaries[vol] = c.Primary(vol)
		}
		const seconds = 600
		before := c.Net.Bursts()
		time.Sleep(seconds * time.Second)
		// 2.5 heartbeats a second on each of six ways, where every node leads, and an answer to each.
		if each := float64(c.Net.Bursts()-before) / seconds; each < 10 || each > 2.5*6*2 {
			t.Errorf("messages left %.1f times a second", each)
		}
		for vol, f := range files {
			if now := c.Primary(vol); now != primaries[vol] {
				t.Errorf("the primary of volume %d was node %d and is node %d", vol, primaries[vol], now)
			}
			began := time.Now()
			if res, err := c.Do(1, vol, volume.Op{Kind: volume.GetAttr, File: f.File, Gen: f.Gen}, time.Second); err != nil || res.Err != 0 || time.Since(began) > 10*time.Millisecond {
				t.Errorf("the first read after the rest took %s: %v %v", time.Since(began), res.Err, err)
			}
		}
	})
}
