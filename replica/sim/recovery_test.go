package sim

import (
	"bytes"
	"context"
	"strings"
	"syscall"
	"testing"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func slowResync(o *replica.Options) { o.ResyncBytesPerSecond = mib }

// needsTable makes the log so short that resyncDuringMerge cannot be caught up from it.
func needsTable(o *replica.Options) { o.LogBytes = 16 * mib }

// slowApply makes a node take so long to apply each entry.
func (c *Cluster) slowApply(node uint64, d time.Duration) {
	c.nodes[node-1].trouble.set(func(t *trouble) { t.apply = d })
}

// sectorKeepsBlock writes one sector into a block through node 2, and expects the rest of the block to stay.
func (r restored) sectorKeepsBlock(at uint64, content int) {
	r.t.Helper()
	sector := bytes.Repeat([]byte{'x'}, 512)
	if res, err := r.Do(2, r.vol, writeOp(r.f, at, sector), time.Minute); err != nil || res.Err != volume.OK {
		r.t.Fatalf("write: errno %d, %v", res.Err, err)
	}
	for _, m := range r.nodes {
		m.trouble.clear()
	}
	r.waitUpToDate(r.vol)
	want := append(sector, mibOf(content)[512:4096]...)
	res, err := r.Do(2, r.vol, readOp(r.f, at, 4096), time.Minute)
	if r.must(err); !bytes.Equal(res.Data, want) {
		r.t.Errorf("behind the sector the block holds %q, want %q", res.Data[512:528], want[512:528])
	}
}

// resyncDuringMerge has node 3 copy the snapshot "tuesday" while the deleted "monday" is merged with it,
// and returns when the copy has ended. meanwhile is called when the merge begins.
func (r restored) resyncDuringMerge(meanwhile func()) {
	ctx, f := context.Background(), []string{"f"}
	r.writes(1, 5, 12, 1)
	r.must(r.Node(1).TakeSnapshot(ctx, "v", "monday", f))
	r.Crash(3)
	r.writes(1, 0, 12, 2)
	r.writes(1, 0, 12, 3)
	r.must(r.Node(1).TakeSnapshot(ctx, "v", "tuesday", f))
	time.Sleep(7 * time.Second)
	r.Net.Isolate(3) // its link comes up after its agent, so its request for an index is answered during the resync
	r.Start(3)
	time.Sleep(1300 * time.Millisecond)
	r.Net.Rejoin(3)
	time.Sleep(2500 * time.Millisecond)
	r.must(r.Node(1).DeleteSnapshot(ctx, "v", "monday", f))
	if r.Node(3).Summary().Resyncs == nil {
		r.t.Fatal("no resync is running")
	}
	meanwhile()
	for r.figures(3).Resyncs == 0 {
		time.Sleep(5 * time.Millisecond)
	}
}

// Goal: a replica that becomes the primary right after a resync completes a partial write with the block's bytes, and not with the
// zeros that it has copied from a layer which was being merged.
func TestRecovery_PartialWriteAfterResync(t *testing.T) {
	t.Parallel()
	withRestored(t, func(_ *testing.T, r restored) {
		r.resyncDuringMerge(func() { r.slowApply(3, 10*time.Millisecond) })
		r.Transfer(r.vol, 3)
		r.sectorKeepsBlock(11*mib, r.want[11])
	}, slowResync, needsTable)
}

// Goal: a replica that becomes the primary with a rollback in its backlog does not bring rolled-back bytes back with a partial write.
func TestRecovery_PartialWriteAfterRollback(t *testing.T) {
	t.Parallel()
	withRestored(t, func(_ *testing.T, r restored) {
		ctx, f := context.Background(), []string{"f"}
		r.must(r.Node(1).TakeSnapshot(ctx, "v", "base", f))
		r.writes(1, 0, 1, 2)
		r.must(r.Node(1).TakeSnapshot(ctx, "v", "good", f))
		good := r.want[3]
		r.writes(1, 3, 4, 9)
		r.must(r.Node(1).TakeSnapshot(ctx, "v", "bad", f))
		time.Sleep(time.Second)
		r.slowApply(3, 10*time.Millisecond)
		r.fill(1, r.vol, r.create(r.vol, "other"), 1500, 1) // the backlog
		r.must(r.Node(1).Rollback(ctx, "v", "good", f, false))
		r.must(r.Node(1).DeleteSnapshot(ctx, "v", "bad", f))
		r.must(r.Node(1).DeleteSnapshot(ctx, "v", "good", f))
		time.Sleep(6 * time.Second)
		r.Transfer(r.vol, 3)
		r.sectorKeepsBlock(3*mib, good)
	})
}

// fateOnNode3 loses the other nodes, and gives what a forced recovery on node 3 would make of the volume.
func (r restored) fateOnNode3() replica.Fate {
	r.Crash(1)
	r.Crash(2)
	time.Sleep(15 * time.Second)
	out, err := r.Node(3).Survive(context.Background(), []string{"node1", "node2"}, nil, false)
	r.must(err)
	return out.Volumes[0].Fate
}

// Goal: a replica counts as incomplete until it has the log behind a resync, also after a restart.
func TestRecovery_IncompleteAfterResync(t *testing.T) {
	t.Parallel()
	for _, restart := range []bool{false, true} {
		withRestored(t, func(t *testing.T, r restored) {
			r.resyncDuringMerge(func() { r.Net.SetFar(3, 20*time.Millisecond) })
			r.Net.Isolate(3)
			if restart {
				r.Crash(3)
				r.Start(3)
			}
			if fate := r.fateOnNode3(); fate != replica.Incomplete {
				t.Errorf("restart %t: the volume would be %s", restart, fate)
			}
		}, slowResync, needsTable)
	}
}

// Goal: a replica whose interrupted resync was completed from another primary's log counts as complete.
func TestRecovery_ResyncEndedByLog(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.Crash(2)
		r.nodes[1].opt.LogAll = true
		r.Start(2)
		r.waitUpToDate(r.vol)
		r.Crash(3)
		r.writes(1, 5, 12, 1)
		r.writes(1, 5, 12, 2)
		// After a checkpoint the replica would resume the resync, and would not need the log.
		third := r.nodes[2]
		third.disk.OnOp(func(op, name string, _, _ int64) error {
			if op == "create" && strings.HasSuffix(name, "/checkpoint.new") {
				return syscall.ENOSPC
			}
			return nil
		})
		r.Start(3)
		r.wait("the resync", func() bool { return r.Node(3).Summary().Resyncs != nil })
		time.Sleep(100 * time.Millisecond)
		r.Crash(3)
		if !r.resyncMarked(3, r.vol) {
			t.Fatal("no resync was interrupted")
		}
		third.disk.OnOp(third.trouble.hook)
		r.Transfer(r.vol, 2)
		r.Start(3)
		r.waitUpToDate(r.vol)
		r.whole(3)
		time.Sleep(2 * time.Second)
		if resyncs, fate := r.figures(3).Resyncs, r.fateOnNode3(); resyncs != 0 || fate != replica.Forced {
			t.Errorf("after %d more resyncs the volume would be %s", resyncs, fate)
		}
	}, slowResync)
}

// resyncMarked reports whether a node's disk says that a resync is unfinished.
func (c *Cluster) resyncMarked(node uint64, vol volume.ID) bool {
	_, err := c.nodes[node-1].disk.FS().Stat(replica.VolumeDir(vol) + "/resyncing")
	return err == nil
}

// Goal: on ZFS, zeros that are punched at the end of an object do not cut off an indirect write that extends it meanwhile. Method: after a snapshot
// the top layer ends where the zeros begin; the indirect write behind them is slow.
func TestRecovery_PunchAtEndOfObject(t *testing.T) {
	t.Parallel()
	withRestored(t, func(t *testing.T, r restored) {
		r.writes(1, 5, 8, 1)
		r.must(r.Node(1).TakeSnapshot(context.Background(), "v", "s", []string{"f"}))
		r.writes(1, 0, 5, 2)
		time.Sleep(time.Second)
		before := r.figures(1).DepositedBytes
		r.slowDisk(1, 2*time.Millisecond)
		r.slowIndirectWrites(1, 50*time.Millisecond)
		zeroed := make(chan error)
		r.onStage(func() {
			go func() {
				_, err := r.Do(1, r.vol, writeOp(r.f, 5*mib, make([]byte, 64<<10)), time.Minute)
				zeroed <- err
			}()
		})
		r.writes(1, 6, 7, 3)
		r.must(<-zeroed)
		if r.figures(1).DepositedBytes == before {
			t.Fatal("the write was not indirect")
		}
		delete(r.want, 5)
		r.equalDigests(r.vol) // before a read repairs anything
		r.whole(1)
	})
}
