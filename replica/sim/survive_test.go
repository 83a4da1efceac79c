package sim

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/test/need"
)

// survive has a node continue without others, and fails the test when that is refused.
func (c *Cluster) survive(node uint64, without []string, volumes ...string) replica.Survival {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	out, err := c.Node(node).Survive(ctx, without, volumes, true)
	if err != nil {
		c.t.Fatalf("node %d goes on without %s: %v", node, without, err)
	}
	return out
}

// refuses fails the test unless a node refuses to continue without others, for a reason that has the words.
func (c *Cluster) refuses(node uint64, without []string, words string) {
	c.t.Helper()
	if _, err := c.Node(node).Survive(context.Background(), without, nil, false); err == nil || !strings.Contains(err.Error(), words) {
		c.t.Errorf("node %d is to go on without %s: %v", node, without, err)
	}
}

// Goal: with two of three nodes lost permanently the third continues with all that it had acknowledged, alone; what is refused before changes nothing;
// nodes that join later bring the volume back to three copies. Method: virtual time.
func TestSurvive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 100
		c := New(t, 401, 3)
		vol, single := c.Volume("v"), c.Volume("w")
		f := c.create(vol, "f")
		c.waitUpToDate(vol)
		c.refuses(1, []string{"node2"}, "trinas node remove node2")
		if done := c.fill(1, vol, f, writes, 1); done != writes {
			t.Fatalf("%d writes were acknowledged", done)
		}
		time.Sleep(time.Second)
		c.Crash(3)
		time.Sleep(6 * time.Second)
		c.refuses(1, []string{"node3"}, "a majority is left")
		lost := time.Now()
		c.Crash(2)
		time.Sleep(time.Minute)
		c.refuses(1, []string{"node2"}, `"node3" does not answer either`)
		c.refuses(1, []string{"node2", "node9"}, "trinas node list")
		got := c.survive(1, []string{"node2", "node3"})
		if !got.Done || !got.Forced || len(got.Volumes) != 2 || got.Volumes[0].Fate != replica.Forced {
			t.Errorf("it says %+v", got)
		}
		if before := lost.Sub(got.Volumes[0].Since); before < 0 || before > 9*time.Second {
			t.Errorf("the majority was lost at %s, and it says %s", lost, got.Volumes[0].Since)
		}
		if got := c.count(1, vol, f, writes, 1); got != writes {
			t.Errorf("%d writes were acknowledged, %d are there", writes, got)
		}
		if done := c.fill(1, vol, f, writes, 2); done != writes {
			t.Errorf("%d of %d writes were acknowledged by the survivor", done, writes)
		}
		c.Restart(1)
		if got := c.count(1, vol, f, writes, 2); got != writes {
			t.Errorf("%d writes were acknowledged by the survivor, %d are there after a restart", writes, got)
		}
		c.wait("the lost nodes to leave both volumes", func() bool { return !c.moving(1) })
		if err := c.Node(1).SetReplicas(context.Background(), "w", 1); err != nil {
			t.Error(err)
		}
		for _, name := range []string{"new4", "new5"} {
			token, err := c.Node(1).NewToken(context.Background(), "")
			if err != nil {
				t.Fatal(err)
			}
			c.Join(name, token)
		}
		c.wait("three copies", func() bool { return strings.Count(c.replicas(vol), "UpToDate") == 3 })
		if got := c.replicas(single); got != "node1:UpToDate" {
			t.Errorf("a volume that is to have one replica has %s", got)
		}
		c.Crash(1)
		if got := c.count(5, vol, f, writes, 2); got != writes {
			t.Errorf("%d writes were acknowledged, %d are there without the survivor", writes, got)
		}
		if res, err := c.Do(4, vol, writeOp(f, 0, pattern(1)), 10*time.Second); err != nil || res.Err != volume.OK {
			t.Errorf("write with two of three: %v, errno %d", err, res.Err)
		}
	})
}

// Goal: a node that continues without others does so wherever its power fails: either nothing was decided, or all of it comes to pass by itself, and
// nothing that it had acknowledged is lost. Method: the disk ends at each operation of the decision in turn.
func TestSurvive_Crash(t *testing.T) {
	need.LongRun(t)
	t.Parallel()
	const writes = 8
	for stop, ended := 0, false; !ended; stop++ {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 410+uint64(stop), 3)
			vol := c.Volume("v")
			f := c.create(vol, "f")
			c.waitUpToDate(vol)
			done := c.fill(1, vol, f, writes, 1)
			c.Crash(2)
			c.Crash(3)
			time.Sleep(20 * time.Second)
			var ops atomic.Int64
			m := c.nodes[0]
			m.disk.OnOp(func(op, name string, off, n int64) error {
				if op != "read" && op != "open" && int(ops.Add(1)) > stop {
					return syscall.EIO
				}
				return nil
			})
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			_, err := c.Node(1).Survive(ctx, []string{"node2", "node3"}, nil, true)
			cancel()
			ended = err == nil
			c.Crash(1)
			m.disk.OnOp(m.trouble.hook)
			c.Start(1)
			time.Sleep(5 * time.Second)
			if res, err := c.Do(1, vol, writeOp(f, 0, bytes.Repeat([]byte{1}, 4096)), time.Second); err != nil || res.Err != volume.OK {
				c.survive(1, []string{"node2", "node3"}) // it was not decided
			}
			if got := c.count(1, vol, f, writes, 1); got != done || done != writes {
				t.Errorf("%d operations: %d writes were acknowledged, %d are there", stop, done, got)
			}
			c.wait("the end of it", func() bool { return len(c.Node(1).Status(context.Background()).Nodes) == 1 })
		})
		if stop == 400 { // it takes up to 250
			t.Fatal("it has not come to its end within 400 operations")
		}
	}
}

// Goal: nodes that were all put back from backups of different moments refuse each other; their admin chooses one, and the others stay out.
// The same where two of three were put back and the third has everything. Method: virtual time; each node is chosen.
func TestSurvive_AllRestored(t *testing.T) {
	t.Parallel()
	for chosen := uint64(1); chosen <= 3; chosen++ {
		t.Run(fmt.Sprintf("node%d", chosen), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 440+chosen, 3)
				vol := c.Volume("v")
				f := c.create(vol, "f")
				c.waitUpToDate(vol)
				old, has := map[uint64]*disk.Mem{}, map[uint64]byte{}
				for id := uint64(1); id <= 3; id++ { // node 3 is not put back: it has everything
					has[id] = byte(id)
					c.fill(1, vol, f, 8, has[id])
					time.Sleep(time.Second)
					c.Kill(id)
					if id < 3 {
						old[id] = c.Backup(id)
						c.Start(id)
						c.waitUpToDate(vol)
					}
				}
				c.Crash(1)
				c.Crash(2)
				for id, backup := range old {
					c.Restore(id, backup)
				}
				for id := uint64(1); id <= 3; id++ {
					c.Start(id)
				}
				time.Sleep(20 * time.Second)
				if done := c.fill(chosen, vol, f, 1, 9); done != 0 {
					t.Error("a write was acknowledged by nodes that have forgotten")
				}
				var others []string
				for id := uint64(1); id <= 3; id++ {
					if id != chosen {
						others = append(others, fmt.Sprintf("node%d", id))
					}
				}
				c.refuses(chosen, others, "systemctl stop trinas")
				for id := uint64(1); id <= 3; id++ {
					if id != chosen {
						c.Kill(id)
					}
				}
				time.Sleep(5 * time.Second)
				c.survive(chosen, others)
				if got := c.count(chosen, vol, f, 8, has[chosen]); got < 7 { // the write that was refused may have been carried out
					t.Errorf("%d of 8 blocks are as node %d had them", got, chosen)
				}
				if c.fill(chosen, vol, f, 8, 10) != 8 {
					t.Error("it does not go on")
				}
				c.wait("the end of what it had forgotten", func() bool { return c.regained(chosen) })
				for id := uint64(1); id <= 3; id++ {
					if id != chosen {
						c.Start(id)
						c.dismissed(id)
					}
				}
			})
		})
	}
}

// Goal: where two nodes went on without what the third one has, its admin can choose the third one's data. Method: as TestSetBack_OtherHistory;
// then nodes 1 and 2 are stopped, and come back when node 3 has gone on.
func TestSurvive_OtherHistory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const writes = 50
		c, vol, f := setBackAfterOutage(t, 450, false, writes)
		c.fill(2, vol, f, writes, 2)
		c.Start(3)
		c.wait("node 3", func() bool { state, _ := c.replicaState(vol, 3); return state == "Failed" })
		c.Kill(1)
		c.Kill(2)
		time.Sleep(20 * time.Second)
		c.survive(3, []string{"node1", "node2"})
		if got := c.count(3, vol, f, writes, 1); got != writes {
			t.Errorf("%d of %d blocks are as node 3 had them", got, writes)
		}
		if c.fill(3, vol, f, writes, 3) != writes {
			t.Error("it does not go on")
		}
		c.Start(1)
		c.Start(2)
		c.dismissed(1)
		c.dismissed(2)
	})
}

// Goal: of four nodes two are lost, so that none of what is left is a majority: the other two continue together, each with the volumes that it has,
// and what only lost nodes had is named. Method: virtual time; volumes on one node each.
func TestSurvive_TwoOfFour(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 460, 4)
		vols := map[uint64]volume.ID{}
		for i := range 8 {
			if s, err := c.Node(1).CreateVolume(context.Background(), fmt.Sprintf("v%d", i), 1+2*(i%2)); err != nil {
				t.Fatal(err)
			} else if i%2 == 1 {
				c.create(s.ID, "f")
				vols[uint64(i)] = s.ID
			}
		}
		for name, to := range map[string]string{"v0": "node3", "v2": "node4"} {
			for _, v := range c.Node(1).Status(context.Background()).Volumes {
				if v.Name == name && v.Replicas[0].Node != to {
					if err := c.Node(1).MoveVolume(context.Background(), name, v.Replicas[0].Node, to); err != nil {
						t.Fatal(err)
					}
					c.wait("the move", func() bool { return !c.moving(1) })
				}
			}
		}
		time.Sleep(3 * time.Second)
		c.Crash(3)
		c.Crash(4)
		time.Sleep(20 * time.Second)
		without := []string{"node3", "node4"}
		first := c.survive(1, without)
		if again, err := c.Node(2).Survive(context.Background(), without, nil, true); err != nil && !strings.Contains(err.Error(), "nothing needs to be given up") {
			t.Errorf("node 2: %v", err)
		} else if again.Forced {
			t.Errorf("the nodes have a majority again, and node 2 says %+v", again)
		}
		gone := 0
		for _, o := range first.Volumes {
			if o.Fate == replica.Gone {
				gone++
				if err := c.Node(2).DeleteVolume(context.Background(), o.Volume); err != nil {
					t.Error(err)
				}
			}
		}
		if gone != 2 {
			t.Errorf("%d volumes are gone, of which lost nodes had the only replica: %+v", gone, first.Volumes)
		}
		for _, vol := range vols {
			if _, err := c.Do(2, vol, createOp("g", volume.RequestID{}), 20*time.Second); err != nil {
				t.Errorf("volume %d: %v", vol, err)
			}
		}
		c.wait("the lost nodes to be out", func() bool { return len(c.Node(2).Status(context.Background()).Nodes) == 2 })
	})
}

// Goal: a replica that was just being brought up to date when the others were lost is not gone on with by itself; the cluster and its other volumes
// are, and so is that volume once it is named. Method: node 3 was away for longer than the log reaches; the others are lost in the middle of its resync.
func TestSurvive_Incomplete(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 470, 3, shortLog, func(o *replica.Options) { o.ResyncBytesPerSecond = 4 << 20 })
		vol, other := c.Volume("v"), c.Volume("w")
		f := c.create(vol, "f")
		g := c.create(other, "g")
		c.waitUpToDate(vol)
		c.Transfer(vol, 1)
		c.Crash(3)
		for slot := range 256 { // 16 MiB: a resync takes 4 s
			if res, err := c.Do(1, vol, writeOp(f, uint64(slot)*65536, pattern(slot)), 10*time.Second); err != nil || res.Err != 0 {
				t.Fatalf("write slot %d: %v, errno %d", slot, err, res.Err)
			}
			time.Sleep(50 * time.Millisecond)
		}
		c.Start(3)
		time.Sleep(2 * time.Second)
		c.Crash(1)
		c.Crash(2)
		time.Sleep(20 * time.Second)
		without := []string{"node1", "node2"}
		fates := func(s replica.Survival) (out string) {
			for _, o := range s.Volumes {
				out += fmt.Sprintf("%s:%s ", o.Volume, o.Fate)
			}
			return out
		}
		if got := fates(c.survive(3, without)); got != "v:incomplete w:forced " {
			t.Errorf("it says %s", got)
		}
		if c.fill(3, other, g, 4, 1) != 4 || c.fill(3, vol, f, 1, 1) != 0 {
			t.Error("v goes on, or w does not")
		}
		for _, n := range c.Node(3).Status(context.Background()).Nodes {
			if n.Lost != (n.Name != "node3") {
				t.Errorf("%s lost: %t", n.Name, n.Lost)
			}
		}
		c.Restart(3)
		time.Sleep(5 * time.Second)
		if got := fates(c.survive(3, without, "v")); got != "v:forced w:unhurt " {
			t.Errorf("it says %s", got)
		}
		if c.fill(3, vol, f, 4, 1) != 4 || c.count(3, vol, f, 4, 1) != 4 {
			t.Error("v does not go on")
		}
		c.wait("the lost nodes to be out", func() bool { return len(c.Node(3).Status(context.Background()).Nodes) == 1 })
	})
}

// Goal: a new node can take the name of a lost or removed node at once, although the cluster drops that
// node in the background. Method: virtual time.
func TestJoin_NameOfLeavingNode(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*Cluster) error{
		"lost": func(c *Cluster) error {
			c.waitUpToDate(c.Volume("v"))
			c.Crash(2)
			c.Crash(3)
			time.Sleep(time.Minute)
			c.survive(1, []string{"node2", "node3"})
			return nil
		},
		"removed": func(c *Cluster) error { return c.Node(1).RemoveNode(context.Background(), "node2") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := New(t, 402, 3)
				if err := leave(c); err != nil {
					t.Fatal(err)
				}
				token, err := c.Node(1).NewToken(context.Background(), "")
				if err != nil {
					t.Fatal(err)
				}
				c.Join("node2", token)
			})
		})
	}
}
