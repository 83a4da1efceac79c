package sim

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/internal/damagetest"
)

// fileNames returns the files in a directory of a node whose names contain a text.
func (c *Cluster) fileNames(node uint64, dir, text string) (names []string) {
	all, err := c.nodes[node-1].disk.FS().List(dir)
	if err != nil {
		c.t.Fatal(err)
	}
	for _, name := range all {
		if strings.Contains(name, text) {
			names = append(names, dir+"/"+name)
		}
	}
	return names
}

// mustListFiles expects that a verification has found exactly these files, on one node.
func (c *Cluster) mustListFiles(st replica.VerifyStatus, node uint64, repaired bool, names ...string) {
	c.t.Helper()
	for _, name := range names {
		if !slices.ContainsFunc(st.Findings, func(f replica.VerifyFinding) bool {
			return string(f.Path) == "mem:/"+name && f.What == replica.FoundFile && f.Detail != "" &&
				f.Repaired == repaired && slices.Equal(f.Nodes, []string{c.Node(node).Name()})
		}) || len(st.Findings) != len(names) {
			c.t.Fatalf("found %+v, want %v with repaired %t", st.Findings, names, repaired)
		}
	}
}

// Goal: damage to the files that a start needs is found on the primary and on a secondary. Without
// a repair it is a health problem on all nodes. After one, the node survives a power cut.
func TestVerify_Files(t *testing.T) {
	t.Parallel()
	for node, kind := range map[uint64]damagetest.Kind{1: damagetest.Flip, 2: damagetest.Remove} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 461, 3, func(o *replica.Options) { o.WholeTableBytes, o.CheckpointInterval = 1, time.Hour })
			vol := c.Volume("v")
			f := c.create(vol, "f")
			c.Transfer(vol, 1)
			c.fill(1, vol, f, 50, 1)
			time.Sleep(time.Second)
			fsys, dir := c.nodes[node-1].disk.FS(), replica.VolumeDir(vol)
			segment := c.fileNames(node, replica.LogDir, ".wal")[0]
			kind.Apply(t, fsys, segment, nil)
			c.mustListFiles(c.verify(3, vol, true), node, true, segment) // which takes the first checkpoint

			names := []string{"node.json", "lives.json", "cluster/state", "cluster/state-2", dir + "/checkpoint",
				c.fileNames(node, dir, "table.")[0], c.fileNames(node, replica.LogDir, ".wal")[0]}
			for _, name := range names {
				kind.Apply(t, fsys, name, nil)
			}
			c.mustListFiles(c.verify(3, vol, false), node, false, names...)
			c.mustReport(3, replica.Warning, "file-damaged", "node.json")
			if got := c.status(3).Nodes[node-1].Damage; !strings.HasPrefix(got, "7 files are damaged") {
				t.Errorf("the node's status has the damage %q", got)
			}
			c.mustListFiles(c.verify(3, vol, true), node, true, names...)
			if st := c.status(3); st.Health.Verdict != replica.OK || st.Nodes[node-1].Damage != "" {
				t.Errorf("after the repair: %+v, %q", st.Health, st.Nodes[node-1].Damage)
			}
			c.Crash(node)
			c.Start(node)
			c.waitUpToDate(vol)
			if st := c.verify(3, vol, false); len(st.Findings) != 0 {
				t.Errorf("after a power cut: %+v", st.Findings)
			}
		})
	}
}

// Goal: a verification covers the witness, and does not wait for one that is down.
func TestVerify_FilesOfWitness(t *testing.T) {
	t.Parallel()
	withPair(t, 462, func(t *testing.T, p pair) {
		damagetest.Zero.Apply(t, p.nodes[theWitness-1].disk.FS(), "votes", nil)
		p.mustListFiles(p.verify(1, p.vol, true), theWitness, true, "votes")
		p.Crash(theWitness)
		if st := p.verify(1, p.vol, false); st.State != replica.VerifyDone {
			t.Errorf("without the witness: %+v", st)
		}
		p.Start(theWitness)
	})
}

// Goal: a node without replicas checks its files on schedule, and repairs them if that is configured.
// Otherwise the verification of any volume does.
func TestVerify_FilesWithoutReplica(t *testing.T) {
	t.Parallel()
	for _, repair := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 463, 4, func(o *replica.Options) { o.VerifyInterval, o.VerifyRepair = time.Minute, repair })
			vol := c.Volume("v")
			c.waitUpToDate(vol)
			idle := uint64(1)
			for slices.Contains(c.status(1).Volumes[0].DataNodes(), c.Node(idle).Name()) {
				idle++
			}
			time.Sleep(2 * time.Second)
			damagetest.Remove.Apply(t, c.nodes[idle-1].disk.FS(), "node.json", nil)
			time.Sleep(70 * time.Second)
			if !repair {
				c.mustReport(c.Primary(vol), replica.Warning, "file-damaged", "node.json")
				c.mustListFiles(c.verify(1, vol, true), idle, true, "node.json")
			}
			c.Crash(idle)
			c.Start(idle)
		})
	}
}

// Goal: a repair that fails on a full disk is reported, and is repeated without another request.
func TestVerify_FilesRepairedLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 464, 3)
		vol := c.Volume("v")
		m := c.nodes[1]
		time.Sleep(2 * time.Second)
		damagetest.Truncate.Apply(t, m.disk.FS(), "node.json", nil)
		m.disk.OnOp(func(op, name string, _, _ int64) error {
			if op == "write" && name == "node.json.new" {
				return syscall.ENOSPC
			}
			return nil
		})
		c.mustListFiles(c.verify(1, vol, true), 2, false, "node.json")
		c.mustReport(1, replica.Warning, "file-damaged", "the repair failed")
		m.disk.OnOp(m.trouble.hook)
		c.awaitOK(1)
		c.Crash(2)
		c.Start(2)
	})
}

// Goal: the scheduled verifications of many volumes do not read a node's own files once each.
func TestVerify_FilesOncePerInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 465, 3, func(o *replica.Options) { o.VerifyInterval = time.Minute })
		for _, name := range []string{"a", "b", "c", "d", "e", "f"} {
			c.Volume(name)
		}
		var reads atomic.Int64
		c.nodes[1].disk.OnOp(func(op, name string, _, _ int64) error {
			if op == "read" && name == "node.json" {
				reads.Add(1)
			}
			return nil
		})
		time.Sleep(time.Minute + 10*time.Second)
		if n := reads.Load(); n < 1 || n > 3 {
			t.Errorf("node.json was read %d times", n)
		}
	})
}

// Goal: a node does not start under a name that a flipped bit has changed.
func TestStart_IdentityFlipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 466, 1)
		c.Crash(1)
		fsys := c.nodes[0].disk.FS()
		flipped := bytes.Replace(damagetest.Read(t, fsys, "node.json"), []byte(`"name": "node1"`), []byte(`"name": "node3"`), 1)
		if err := disk.ReplaceFile(fsys, "node.json", flipped); err != nil {
			t.Fatal(err)
		}
		if err := c.open(1); err == nil || !strings.Contains(err.Error(), "node.json is damaged") {
			t.Errorf("the start gives %v", err)
		}
	})
}

// Goal: writes, checkpoints, recycled segments, restarts, power cuts and full disks are not taken
// for damage.
func TestVerify_FilesNoFalseAlarm(t *testing.T) {
	t.Parallel()
	for _, wholeTableBytes := range []int64{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			c := New(t, 467, 3, func(o *replica.Options) {
				o.WholeTableBytes, o.CheckpointInterval, o.LogBytes = wholeTableBytes, 300*time.Millisecond, 4<<20
			})
			vol := c.Volume("v")
			f := c.create(vol, "f")
			ctx, stop := context.WithCancel(t.Context())
			var writer sync.WaitGroup
			defer writer.Wait()
			defer stop()
			writer.Go(func() {
				for n := uint64(0); ctx.Err() == nil; n++ {
					_, _ = c.Do(1, vol, writeOp(f, n%32*65536, pattern(int(n))), time.Second) // it may find no primary
					time.Sleep(50 * time.Millisecond)
				}
			})
			for round := range uint64(8) {
				switch node := 2 + round/4; round % 4 {
				case 0:
					c.Crash(node)
					c.Start(node)
				case 1:
					c.Kill(node)
					c.Start(node)
				case 2:
					c.Restart(node)
				case 3:
					c.SetDisksFull(true)
					time.Sleep(3 * time.Second)
					c.SetDisksFull(false)
				}
				c.waitUpToDate(vol)
				if st := c.verify(c.Primary(vol), vol, false); len(st.Findings) != 0 {
					t.Errorf("round %d: %+v", round, st.Findings)
				}
			}
		})
	}
}
