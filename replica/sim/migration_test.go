package sim

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
	"trinas/replica/volume"
)

// guestOnNode2 is a cluster whose primary is node 1. A guest with two disks runs on node 2.
type guestOnNode2 struct {
	*ordinaryRun
	disks [2]volume.Attr
}

var guestDisks = [2]string{"100/a.raw", "100/b.raw"}

func newGuestOnNode2(t *testing.T, witness bool) *guestOnNode2 {
	g := &guestOnNode2{ordinaryRun: newOrdinaryRun(t, witness)}
	dir := g.change(1, volume.Op{Kind: volume.MkDir, File: volume.RootID, Gen: 1, Name: "100"}).Obj.After
	for i, name := range []string{"a.raw", "b.raw"} {
		g.disks[i] = g.change(1, volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: name}).Obj.After
	}
	g.activateOn(2)
	return g
}

func (g *guestOnNode2) change(node uint64, op volume.Op) volume.Result {
	res, err := g.Do(node, g.vol, op, time.Minute)
	g.must(err)
	return res
}

func (g *guestOnNode2) activateOn(node uint64) {
	for _, path := range guestDisks {
		g.must(g.activate(node, path, time.Minute))
	}
}

func (g *guestOnNode2) deactivateOn(node uint64) {
	for _, path := range guestDisks {
		g.must(g.Node(node).Deactivate(g.t.Context(), "v", path))
	}
}

func (g *guestOnNode2) wantWrite(node uint64, disk int, want volume.Errno) {
	g.t.Helper()
	if got := g.change(node, writeOp(g.disks[disk], 0, []byte("x"))).Err; got != want {
		g.t.Errorf("a write of node %d to disk %d has errno %d, want %d", node, disk, got, want)
	}
}

// Goal: a migration whose source is cut off is refused, on the primary and elsewhere, and both before and after
// the source could be fenced. It works after the repair.
func TestMigration_BlockedSource(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		witness bool
		target  uint64
		source  string
	}{{true, 1, "node2"}, {false, 3, "NODE2"}, {false, 1, "unknown-host"}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newGuestOnNode2(t, c.witness)
				migrate := func() error {
					_, err := g.Node(c.target).ClaimForMigration(t.Context(), "v", guestDisks[0], c.source)
					return err
				}
				g.Net.Isolate(2)
				for _, wait := range []time.Duration{3 * time.Second, 15 * time.Second} {
					time.Sleep(wait)
					if err := migrate(); !errors.Is(err, replica.ErrSourceBlocked) {
						t.Errorf("the migration got %v", err)
					}
				}
				g.Net.Rejoin(2)
				g.wantWrite(2, 0, volume.OK)
				time.Sleep(6 * time.Second)
				g.must(migrate())
				g.wantWrite(2, 0, volume.OK)
				g.wantWrite(c.target, 0, volume.OK)
			})
		})
	}
}

// Goal: a migration fences no node, and an unreachable writer that is not its source does not prevent it.
func TestMigration_FencesNoNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGuestOnNode2(t, false)
		g.activateOn(3)
		g.Net.Isolate(3)
		time.Sleep(20 * time.Second)
		_, err := g.Node(1).ClaimForMigration(t.Context(), "v", guestDisks[0], "node2")
		g.must(err)
		g.Net.Rejoin(3)
		g.wantWrite(3, 0, volume.OK)
	})
}

// Goal: a fence stays, even if the start that has caused it fails without a change.
func TestFence_AfterFailedStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := newGuestOnNode2(t, false)
		g.Net.Isolate(2)
		time.Sleep(20 * time.Second)
		g.activateOn(1)
		g.deactivateOn(1)
		g.Net.Rejoin(2)
		g.wantWrite(2, 0, volume.EFENCED)
		g.Restart(1)
		g.activateOn(3)
		g.wantWrite(2, 1, volume.EFENCED)
	})
}
