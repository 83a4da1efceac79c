package sim

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// regained reports whether a node has nothing left of what a loss has taken.
func (c *Cluster) regained(node uint64) bool {
	return !strings.Contains(c.Node(node).Status(context.Background()).Node.HealthReason, "it has lost data that it had acknowledged")
}

// setBack returns a node the disk that it had before, while all others are well: what only it and one other had acknowledged is there still.
func setBack(s *simulation) {
	s.repair()
	s.awaitRemovals()
	time.Sleep(3 * time.Second) // a node that was removed may have led, and counts until somebody else does
	s.awaitMargin()
	id := s.any()
	s.c.Kill(id)
	old := s.backups[id]
	s.backups[id] = s.c.Backup(id)
	if old == nil {
		s.tell("node %d is backed up", id)
		s.c.Start(id)
		return
	}
	s.tell("node %d gets the disk that it had before", id)
	s.c.Restore(id, old)
	s.c.Start(id)
	time.Sleep(time.Second) // until it has heard of it
	s.c.wait(fmt.Sprintf("the return of node %d", id), func() bool { return s.c.regained(id) })
	s.tell("node %d has all again", id)
}

// fill writes blocks 0 to n-1, each full of a byte, one after the other, and returns how many were acknowledged.
func (c *Cluster) fill(node uint64, vol volume.ID, f volume.Attr, n int, content byte) (done int) {
	for i := range n {
		res, err := c.Do(node, vol, writeOp(f, uint64(i)*4096, bytes.Repeat([]byte{content}, 4096)), 3*time.Second)
		if err != nil || res.Err != volume.OK {
			break
		}
		done++
	}
	return done
}

// count counts which of blocks 0 to n-1 are full of a byte.
func (c *Cluster) count(node uint64, vol volume.ID, f volume.Attr, n int, content byte) (found int) {
	for i := range n {
		res, err := c.Do(node, vol, readOp(f, uint64(i)*4096, 4096), 10*time.Second)
		if err != nil || res.Err != volume.OK {
			c.t.Errorf("read block %d through node %d: %v, errno %d", i, node, err, res.Err)
			return found
		}
		if bytes.Equal(res.Data, bytes.Repeat([]byte{content}, 4096)) {
			found++
		}
	}
	return found
}

// setBackAfterOutage: node 1 is backed up; node 2 is off while 1 and 3 continue with writes; the power fails, and node 1 gets its backup back.
// Nodes 1 and 2 start, and 3, which alone has what was written, does not yet. known: node 2 has met node 1 after the backup.
func setBackAfterOutage(t *testing.T, seed uint64, known bool, writes int) (c *Cluster, vol volume.ID, f volume.Attr) {
	c = New(t, seed, 3)
	vol = c.Volume("v")
	f = c.create(vol, "f")
	c.waitUpToDate(vol)
	c.Transfer(vol, 3)
	if !known {
		c.Kill(2)
	}
	c.Kill(1)
	old := c.Backup(1)
	c.Start(1)
	time.Sleep(3 * time.Second)
	if known {
		c.Kill(2)
	}
	if done := c.fill(3, vol, f, writes, 1); done != writes {
		t.Fatalf("%d of %d writes were acknowledged", done, writes)
	}
	time.Sleep(time.Second)
	c.Crash(1)
	c.Crash(3)
	c.Restore(1, old)
	c.Start(1)
	c.Start(2)
	time.Sleep(5 * time.Second)
	return c, vol, f
}

// Goal: two nodes of which one was set back do not continue without what the third one has; when that is there all have it, by themselves, and
// every one of them may be lost then. Method: virtual time.
func TestSetBack_NothingForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 300
		c, vol, f := setBackAfterOutage(t, 301, true, writes)
		if done := c.fill(2, vol, f, 1, 2); done != 0 {
			t.Error("a write was acknowledged that the third node may know nothing of")
		}
		if c.regained(1) {
			t.Error("node 1 does not know that it was set back")
		}
		c.Start(3)
		c.waitUpToDate(vol)
		c.wait("node 1", func() bool { return c.regained(1) })
		if got := c.count(3, vol, f, writes, 1); got < writes-1 { // the one that was in flight may have been carried out
			t.Errorf("%d writes were acknowledged, %d are there", writes, got)
		}
		c.Kill(2)
		done := c.fill(1, vol, f, writes, 3)
		c.Kill(3)
		c.Start(2)
		if got := c.count(1, vol, f, done, 3); got != writes {
			t.Errorf("%d writes, %d acknowledged with two nodes, %d there after the loss of one", writes, done, got)
		}
	})
}

// Goal: the same of the very last write, which the node that kept it has not heard to be committed. Method: node 1 is primary and node 2 off;
// one write is acknowledged, and the power is cut at once.
func TestSetBack_LastWrite(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 303, 3)
		vol := c.Volume("v")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.Transfer(vol, 3)
		c.Kill(1)
		old := c.Backup(1)
		c.Start(1)
		time.Sleep(3 * time.Second)
		c.Kill(2)
		c.Transfer(vol, 1)
		time.Sleep(time.Second)
		if c.fill(1, vol, f, 1, 1) != 1 {
			t.Fatal("not written")
		}
		c.Crash(1)
		c.Crash(3)
		c.Restore(1, old)
		c.Start(1)
		c.Start(2)
		time.Sleep(5 * time.Second)
		c.Start(3)
		c.waitUpToDate(vol)
		if c.count(c.Primary(vol), vol, f, 1, 1) != 1 {
			t.Error("the last write that was acknowledged is gone")
		}
	})
}

// Goal: where nobody was there who could know that a node was set back, two nodes continue without what the third one has. That one says so when it
// comes back, and keeps what it has; what the two have acknowledged stays. Method: node 2 has not met node 1 since the backup; with
// the same number of writes before and after, and with others, so that indexes, and terms that were forgotten, meet in every way.
func TestSetBack_OtherHistory(t *testing.T) {
	t.Parallel()
	for more := range 4 {
		t.Run(fmt.Sprintf("%d writes more", more*5), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const writes = 100
				c, vol, f := setBackAfterOutage(t, 310+uint64(more), false, writes)
				done := c.fill(2, vol, f, writes+more*5, 2)
				if done != writes+more*5 {
					t.Fatalf("%d writes were acknowledged", done)
				}
				c.Start(3)
				c.wait("node 3", func() bool { state, _ := c.replicaState(vol, 3); return state == "Failed" })
				if _, reason := c.replicaState(vol, 3); !strings.Contains(reason, "other writes") || !strings.Contains(reason, "trinas rescue") {
					t.Errorf("node 3 says %q", reason)
				}
				c.wait("node 1", func() bool { return c.regained(1) })
				for _, node := range []uint64{1, 2, 3} {
					if got := c.count(node, vol, f, done, 2); got != done {
						t.Errorf("%d writes were acknowledged last, %d are there through node %d", done, got, node)
					}
				}
			})
		})
	}
}

// Goal: the same when the third node finds out that it has other writes before there is a new term: its vote is the only one for that. Method: the node
// that was not set back is primary, and so continues sending.
func TestSetBack_OtherHistoryAtOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			c, vol, f := setBackAfterOutage(t, 330+seed, false, 100)
			c.Transfer(vol, 2)
			done := c.fill(2, vol, f, 50, 2)
			c.Start(3)
			c.wait("node 3", func() bool { state, _ := c.replicaState(vol, 3); return state == "Failed" })
			c.wait("node 1", func() bool { return c.regained(1) })
			if got := c.count(1, vol, f, done, 2); got != done {
				t.Errorf("%d writes were acknowledged, %d are there", done, got)
			}
		})
	}
}

// Goal: a node of a cluster of two that was set back comes back, although the other one needs its vote. Method: virtual time.
func TestSetBack_OfTwo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 320, 2)
		c.Kill(2)
		old := c.Backup(2)
		c.Start(2)
		time.Sleep(3 * time.Second)
		if _, err := c.Node(2).CreateVolume(context.Background(), "v", 1); err != nil {
			t.Fatal(err)
		}
		c.Kill(2)
		c.Restore(2, old)
		c.Start(2)
		time.Sleep(time.Second)
		c.wait("node 2", func() bool { return c.regained(2) })
		if _, err := c.Node(2).CreateVolume(context.Background(), "w", 1); err != nil {
			t.Errorf("both are there: %v", err)
		}
	})
}

// Goal: a backup that was taken during the recovery from an earlier restore is recognized too. It lists groups as
// recovered, and the node must not vote in those with their old state.
func TestSetBack_BackupDuringRecovery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 20
		c, vol, f := setBackAfterOutage(t, 309, true, writes)
		c.Net.SetDelay(time.Millisecond)
		c.Start(3)
		partlyRecovered := func() bool {
			raw, _ := disk.ReadFile(c.nodes[0].disk.FS(), "lives.json")
			_, rest, _ := strings.Cut(string(raw), `"regained":[`)
			groups, _, _ := strings.Cut(rest, "]")
			return slices.Contains(strings.Split(groups, ","), fmt.Sprint(uint64(vol)))
		}
		for began := time.Now(); !partlyRecovered(); time.Sleep(200 * time.Microsecond) {
			if time.Since(began) > 10*time.Second {
				t.Fatal("node 1 never listed the volume as recovered")
			}
		}
		c.Kill(1)
		old := c.Backup(1)
		c.Start(1)
		c.waitUpToDate(vol)
		c.wait("node 1", func() bool { return c.regained(1) })
		c.Transfer(vol, 3)
		c.Kill(2)
		if done := c.fill(3, vol, f, writes, 2); done != writes {
			t.Fatalf("%d of %d writes were acknowledged", done, writes)
		}
		c.Crash(1)
		c.Crash(3)
		c.Restore(1, old)
		c.Start(1)
		c.Start(2)
		time.Sleep(5 * time.Second)
		if res, err := c.Do(2, vol, readOp(f, 0, 4096), 3*time.Second); err == nil {
			t.Errorf("a read returned %.1x without the only node that has the newest writes", res.Data)
		}
		c.Start(3)
		c.waitUpToDate(vol)
		if got := c.count(2, vol, f, writes, 2); got != writes {
			t.Errorf("%d writes were acknowledged, %d are there", writes, got)
		}
	})
}
