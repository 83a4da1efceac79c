package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/group/internal/merge"
	"trinas/replica/volume"
)

// CollectGarbage reclaims the space that no file or snapshot needs any more, for as long as this
// member is the leader. It returns when no garbage is left for now or when it cannot proceed, so
// the caller must call it again later. All replicas of a volume with snapshots support these
// entries, including replicas that are currently down.
func (g *Group) CollectGarbage(ctx context.Context) {
	v := &mergedVolume{Group: g, ctx: ctx, leadership: g.view.Load()}
	if merge.Run(ctx, merge.Config{Volume: v, Throttle: g.proposed.queue, Clock: g.opt.Clock, Ended: v.leadership.ended()}) {
		g.gcObstacle.Store(nil)
	}
}

// mergedVolume is the group as a merge.Volume, for one leadership.
type mergedVolume struct {
	*Group
	ctx        context.Context
	leadership *View
}

func (c *mergedVolume) IsServing() bool         { return c.Serves(c.leadership) }
func (c *mergedVolume) Tasks() []volume.GCTask  { return c.Volume.GCTasks() }
func (c *mergedVolume) GuestOperations() uint64 { return c.operations() }

// MergesLocally requires that all members are up to date. One that is resyncing may have fetched a
// source after its merge, which leaves it nothing to copy from. And all need a fifth of the volume's
// capacity free, because the space of a local merge is only reclaimed by the next checkpoint.
func (c *mergedVolume) MergesLocally() bool {
	if c.knowsLocalMerges == nil || !c.knowsLocalMerges() {
		return false
	}
	wantedBytes := c.opt.ReserveBytes + c.Volume.UsedBytes()/4 + c.Volume.RetainedBytes()
	return c.allUpToDate(func() bool {
		least := c.space.leastFreeSpace(c.space.own())
		return c.space.isAmple(least) && least.Bytes() >= wantedBytes
	})
}

// allUpToDate reports whether all members with data are up to date, and whether also holds. also is
// called by the owner of the Raft loop.
func (c *mergedVolume) allUpToDate(also func() bool) (yes bool) {
	got := make(chan struct{})
	c.post(event{closing: got, call: func() {
		defer close(got)
		st := c.status()
		yes = st.Leads && !st.Moving && also()
		for id, p := range st.Members {
			yes = yes && (id == c.self || c.host.IsWitness(id) || p.UpToDate && !p.Silent && c.space.reported[id] != 0)
		}
	}})
	<-got
	return yes
}

func (c *mergedVolume) Commit(ops []*volume.Op) (moved uint64, ok bool) {
	proposals, writes := make([]*proposal, len(ops)), 0
	for i, op := range ops {
		enc, err := op.Encode(nil)
		if err != nil {
			c.Log.Debug("cannot reclaim the space of snapshots", "err", err)
			return 0, false
		}
		c.Stamp(enc)
		proposals[i] = newProposal(enc)
		proposals[i].only = c.leadership
		if op.Kind == volume.Merge || op.Kind == volume.LocalMerge {
			writes++
		}
	}
	if c.awaitAll(c.ctx, proposals, writes) != nil {
		return 0, false
	}
	for i, p := range proposals {
		if kind := ops[i].Kind; (kind == volume.Merge || kind == volume.LocalMerge) && p.result.Err == volume.OK {
			bytes := ops[i].MergedBytes()
			moved += bytes + blockBytes
			c.count.mergedBytes.Add(bytes)
		}
	}
	return moved, true
}

func (c *mergedVolume) Plan(task volume.GCTask, extents int, bytes uint64) (ops []*volume.Op, blocked, ok bool) {
	if !c.tryBeginObjectRead() {
		return nil, false, false
	}
	ops, err := c.Volume.GCSteps(task, extents, bytes)
	c.endObjectRead()
	if bad := badBlock(err); bad != nil {
		c.proposed.queue.Allow(0, 0) // the repair may take seconds
		ops, err = c.planPast(bad)
	} else if err == nil {
		ops, err = c.withoutDisputes(ops)
	}
	obstacle := ""
	switch {
	case errors.Is(err, errBadBlock), errors.Is(err, errDisputed):
		obstacle = err.Error()
	case errors.Is(err, ErrNotPrimary), errors.Is(err, volume.ErrUnsettled):
		return nil, false, false
	case errors.Is(err, volume.ErrUnverified):
		obstacle = err.Error() + ": run trinas verify"
	case err != nil:
		c.Fail(err)
		return nil, false, false
	case len(ops) > 0 && !c.space.hasSpaceFor(ops[len(ops)-1]):
		obstacle = "the volume is out of space"
	}
	if obstacle != "" {
		c.gcObstacle.Store(&obstacle)
		return nil, true, true
	}
	return ops, false, true
}

var (
	errBadBlock = errors.New("a block is damaged on every reachable replica")
	errDisputed = errors.New("the reachable replicas differ in a block")
)

// withoutDisputes leaves out the steps that would replace another replica's block without a majority. If no
// others remain, it returns the step that lets each replica move its own copy.
func (c *mergedVolume) withoutDisputes(ops []*volume.Op) ([]*volume.Op, error) {
	movesData := func(op *volume.Op) bool { return op.Kind != volume.FreeLayer && op.MergedBytes() > 0 }
	var extents []volume.ExtentAt
	for _, op := range ops {
		if movesData(op) {
			extents = append(extents, volume.ExtentAt{ID: op.File, Offset: op.Offset})
		}
	}
	checked, err := c.compareWithPeers(c.ctx, extents, 0)
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w, and their vote has failed: %v: see trinas status", errDisputed, err)
	case checked.Repaired:
		return nil, nil // the next call reads the data again
	case len(checked.Disputes) == 0:
		return ops, nil
	}
	for _, d := range checked.Disputes {
		ops = slices.DeleteFunc(ops, func(op *volume.Op) bool { return op.File == d.At.ID && op.Offset == d.At.Offset })
	}
	if slices.ContainsFunc(ops, movesData) {
		return ops, nil
	}
	at := checked.Disputes[0].At
	return c.planLocalMove(&volume.BadBlock{File: at.ID, Offset: at.Offset}, errDisputed)
}

// planPast repairs a block that a merge has met, or else returns the step that moves it as a bad block.
func (c *mergedVolume) planPast(bad *volume.BadBlock) ([]*volume.Op, error) {
	switch err := c.repairBlock(c.ctx, bad); {
	case err == nil:
		return nil, nil
	case badBlock(err) == nil:
		return nil, ErrNotPrimary
	}
	return c.planLocalMove(bad, errBadBlock)
}

// planLocalMove returns the step in which each replica moves its own copy of a block's extent. That waits for a
// member that is away, which may have the deciding copy. It would lose that copy if it needed a resync after the merge.
func (c *mergedVolume) planLocalMove(bad *volume.BadBlock, cause error) ([]*volume.Op, error) {
	switch {
	case !c.allUpToDate(func() bool { return true }):
		return nil, fmt.Errorf("%w, and another one may have it: bring all replicas up to date, or replace their node", cause)
	case c.appliesLocalMerges == nil || !c.appliesLocalMerges():
		return nil, fmt.Errorf("%w: upgrade all nodes of the volume", cause)
	}
	op, err := c.Volume.MergePast(bad)
	if op == nil {
		return nil, cmp.Or(err, fmt.Errorf("%w: overwrite it, or delete more snapshots of its image", cause))
	}
	return []*volume.Op{op}, nil
}

// MergeStatus is the backlog of a volume's garbage collection.
type MergeStatus struct {
	// Layers is the number of layers of deleted snapshots that have yet to be merged or removed.
	Layers int `json:"layers"`
	// Bytes is the amount of data that the merges have yet to move.
	Bytes uint64 `json:"bytes"`
	// Waiting says why a merge cannot proceed, and what to do.
	Waiting string `json:"waiting,omitempty"`
}

// Merges returns the backlog of garbage collection, or nil if there is none.
func (g *Group) Merges() *MergeStatus {
	s := &MergeStatus{}
	if s.Layers, s.Bytes = g.Volume.GCBacklog(); s.Layers == 0 {
		return nil
	}
	if obstacle := g.gcObstacle.Load(); obstacle != nil {
		s.Waiting = *obstacle
	}
	return s
}
