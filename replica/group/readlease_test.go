package group

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// knowing is a node among nodes of its own version.
type knowing struct {
	loneHost
	old bool // one of them is older
}

func (h knowing) KnowGrants() bool { return !h.old }

// Goal: only a primary that has a lease and has caught up lets others read, and not while a fence changes, nor while a node that
// knows no grants might succeed it. Who waits for grants waits for those of the nodes that matter, and for all that a primary before may
// have given.
func TestGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, test := range map[string]struct {
			change func(g *Group, v *View)
			ok     bool
		}{
			"all is well":         {func(*Group, *View) {}, true},
			"no lease":            {func(_ *Group, v *View) { v.leaseUntil.Store(0) }, false},
			"it has yet to apply": {func(_ *Group, v *View) { v.readyAt = 8 }, false},
			"another one leads":   {func(g *Group, _ *View) { g.view.Store(newView(2, 5)) }, false},
			"a fence changes":     {func(g *Group, _ *View) { g.grantedReadLeases.begin() }, false},
			"a fence has changed": {func(g *Group, _ *View) { g.grantedReadLeases.begin(); g.grantedReadLeases.end() }, true},
			"an older node":       {func(g *Group, _ *View) { g.host = knowing{old: true} }, false},
		} {
			g := &Group{self: 1, host: knowing{}, opt: testOptions()}
			v := newView(1, 5)
			v.readyAt = 7
			v.leaseUntil.Store(int64(g.opt.Clock() + time.Second))
			g.view.Store(v)
			g.applied.set(7)
			g.grantedReadLeases.lead(g.opt.Clock())
			test.change(g, v)
			if index, ok := g.grant(2); ok != test.ok || ok && index != 7 {
				t.Errorf("%s: %d, %t", name, index, ok)
			}
		}
		var s grantedReadLeases
		s.lead(time.Second)
		is := func(want uint64) func(uint64) bool { return func(node uint64) bool { return node == want } }
		s.give(2, 2*time.Second)
		if got, of3 := s.last(is(2)), s.last(is(3)); got != 2*time.Second+grantTime || of3 != time.Second+grantTime {
			t.Errorf("the grant of node 2 ends at %s, and what node 3 may have of another primary at %s", got, of3)
		}
	})
}

// Goal: a change that has waited for the grants of one leadership gets no place in the log in another one, also of this node.
func TestGrants_OtherLeadership(t *testing.T) {
	g := &Group{self: 1}
	before, now := newView(1, 5), newView(1, 7)
	g.view.Store(now)
	for only, late := range map[*View]bool{nil: false, now: false, before: true} {
		p := newProposal(nil)
		if p.only = only; g.comesTooLate(p) != late || late && p.err != ErrNotSent {
			t.Errorf("late: %t, %v", !late, p.err)
		}
	}
}

// Goal: a grant counts on changes of the same extent that were answered before it was asked for, and on no others; and not, for
// lateTime, on one that had no answer. A large hole concerns the whole file, and what changes no bytes alone the whole volume.
func TestChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := NewChanges(0)
		const vol = 9
		read := func(off uint64, count uint32) *volume.Op {
			return &volume.Op{Kind: volume.Read, File: 5, Offset: off, Count: count}
		}
		first := c.ask()
		knows := func(what string, grant uint64, op *volume.Op, want bool) {
			t.Helper()
			if got := c.coveredByLease(grant, vol, op); got != want {
				t.Errorf("%s: %t", what, got)
			}
		}
		knows("nothing has changed", first, read(0, 4096), true)
		w := c.Begin(vol, &volume.Op{Kind: volume.Write, File: 5, Offset: 2<<20 - 1, Data: make([]byte, 2)})
		second := c.ask()
		for _, grant := range []uint64{first, second} {
			knows("the extent before", grant, read(0, 1<<20), true)
			knows("the first extent of the write", grant, read(1<<20, 1), false)
			knows("both", grant, read(2<<20-1, 1<<20), false)
			knows("the second one", grant, read(3<<20-1, 1), false)
			knows("the extent behind", grant, read(3<<20, 1<<20), true)
			if grant == first {
				w.End(false)
			}
		}
		knows("asked for after the answer", c.ask(), read(1<<20, 1<<20), true)

		hole := c.Begin(vol, &volume.Op{Kind: volume.Deallocate, File: 5, Offset: 8 << 20, Count: 2 << 20})
		knows("a large hole is made in the file", c.ask(), read(0, 1), false)
		knows("the same of another file", c.ask(), &volume.Op{Kind: volume.Read, File: 6, Count: 1}, true)
		hole.End(false)
		name := c.Begin(vol, &volume.Op{Kind: volume.Remove, File: 1, Name: "x"})
		knows("something without an extent changes", c.ask(), read(0, 1), false)
		if !c.coveredByLease(c.ask(), vol+1, read(0, 1)) {
			t.Error("a change concerns another volume")
		}
		name.End(true)
		time.Sleep(lateTime - time.Millisecond)
		knows("it may still be carried out", c.ask(), read(0, 1), false)
		synctest.Sleep(time.Millisecond)
		knows("it cannot", c.ask(), read(0, 1), true)
	})
}
