package group

import (
	"context"
	"errors"
	"maps"
	"time"

	"trinas/replica/volume"
)

// The leader reclaims the space that snapshots have left behind, by proposing batches of garbage
// collection entries (Volume.GCSteps). Tasks take turns, and each batch is followed by a pause.
//
// A merge of an image's top layer can only end when that layer is empty, and the guest keeps
// filling it. Such merges therefore run one at a time, the smallest first, and get every second
// batch. While one makes no progress, it first gets larger batches. If that does not help either,
// the image's writes are throttled to half of what the merge moves. For the last batch they are
// held.

// gcPace is the size of a batch, and the pause after it as a multiple of its duration. The pause is
// never shorter than the batch, because a batch makes partial writes to its image start again.
type gcPace struct {
	extents     int
	bytes       uint64
	pauseFactor time.Duration
}

// gcPaceFor returns the gentle pace, which guests hardly notice, or the fast one.
func gcPaceFor(fast bool) gcPace {
	if fast {
		return gcPace{extents: 64, bytes: 4 << 20, pauseFactor: 1}
	}
	return gcPace{extents: 4, bytes: 256 << 10, pauseFactor: 1}
}

const (
	gcMinPause = time.Millisecond
	// gcIdleAfter is how long no guest must have used the volume before the fast pace is used.
	gcIdleAfter = time.Second
	// gcRetryAfter is how long a task that cannot proceed is left alone.
	gcRetryAfter = 5 * time.Second

	// The progress of a top layer's merge is judged once per gcWindow. After so many windows without
	// progress, the merge gets the fast pace, and the image is throttled.
	gcWindow        = 2 * time.Second
	gcFastAfter     = 1
	gcThrottleAfter = 4

	// gcFinishRounds bounds the batches for which an image's writes are held in a row.
	gcFinishRounds = 4
)

// collector is one run of CollectGarbage.
type collector struct {
	*Group
	ctx        context.Context
	leadership *View
	postponed  map[volume.ObjectID]time.Duration // until when
	lastTurn   volume.ObjectID
	guestOps   uint64        // the number of their operations at the last batch
	activeAt   time.Duration // when that number last changed
	top        topMerge
}

// topMerge is the progress of the current merge of an image's top layer.
type topMerge struct {
	layer   volume.ObjectID
	since   time.Duration // the start of the window
	backlog uint64        // at that time
	moved   uint64        // since then
	stalls  int           // windows without progress
}

// backlogOf measures a merge in bytes. Extents count too, because those of zeros have no bytes.
func backlogOf(task volume.GCTask) uint64 { return task.Bytes + uint64(task.Extents)*blockBytes }

// CollectGarbage reclaims the space that no file or snapshot needs any more, for as long as this
// member is the leader. It returns when no garbage is left for now or when it cannot proceed, so
// the caller must call it again later. All replicas of a volume with snapshots support these
// entries, including replicas that are currently down.
func (g *Group) CollectGarbage(ctx context.Context) {
	c := &collector{Group: g, ctx: ctx, leadership: g.view.Load(), postponed: map[volume.ObjectID]time.Duration{},
		guestOps: g.operations(), activeAt: g.opt.Clock()}
	defer g.throttle.Allow(0, 0)
	for g.Serves(c.leadership) {
		top, other := c.chooseTasks()
		if top == nil {
			g.throttle.Allow(0, 0)
		}
		if top == nil && other == nil {
			if len(c.postponed) == 0 {
				g.gcObstacle.Store(nil)
			}
			return
		}
		if other != nil && !c.runBatch(*other, gcPaceFor(c.isIdle()), nil) || top != nil && !c.mergeTop(*top) {
			return
		}
	}
}

// chooseTasks returns the merge of a top layer to work on, and the next of the other tasks in turn.
func (c *collector) chooseTasks() (top, other *volume.GCTask) {
	now := c.opt.Clock()
	maps.DeleteFunc(c.postponed, func(_ volume.ObjectID, until time.Duration) bool { return until <= now })
	weight := func(task *volume.GCTask) uint64 {
		if task.Layer == c.top.layer {
			return backlogOf(*task) / 4 // stay with it, unless another one is much smaller
		}
		return backlogOf(*task)
	}
	for _, task := range c.Volume.GCTasks() {
		switch {
		case c.postponed[task.Layer] != 0:
		case task.Image != 0:
			if top == nil || weight(&task) < weight(top) {
				top = &task
			}
		case other == nil || task.Layer-c.lastTurn-1 < other.Layer-c.lastTurn-1: // wraps around
			other = &task
		}
	}
	if other != nil {
		c.lastTurn = other.Layer
	}
	return top, other
}

func (c *collector) isIdle() bool {
	now := c.opt.Clock()
	if n := c.operations(); n != c.guestOps {
		c.guestOps, c.activeAt = n, now
	}
	return now-c.activeAt >= gcIdleAfter
}

// mergeTop runs one batch of a top layer's merge, or finishes it. It returns false to end the run.
func (c *collector) mergeTop(task volume.GCTask) bool {
	m, fast := &c.top, gcPaceFor(true)
	m.judge(task, c.opt.Clock())
	if task.Extents <= fast.extents && task.Bytes <= fast.bytes/2 {
		return c.finishTop(task)
	}
	if m.stalls < gcThrottleAfter {
		c.throttle.Allow(0, 0)
	}
	return c.runBatch(task, gcPaceFor(m.stalls >= gcFastAfter || c.isIdle()), func(moved uint64) {
		if m.moved += moved; m.stalls >= gcThrottleAfter {
			c.throttle.Allow(task.Image, int64(moved/2))
		}
	})
}

// judge counts the windows in which the backlog has not shrunk. It counts down again when the guest
// writes much less than the merge moves.
func (m *topMerge) judge(task volume.GCTask, now time.Duration) {
	backlog := backlogOf(task)
	switch {
	case task.Layer != m.layer:
		m.stalls = 0
	case now-m.since < gcWindow:
		return
	case backlog+m.moved/8 >= m.backlog:
		m.stalls = min(m.stalls+1, gcThrottleAfter)
	case backlog+m.moved*3/4 < m.backlog:
		m.stalls = max(m.stalls-1, 0)
	}
	*m = topMerge{layer: task.Layer, since: now, backlog: backlog, stalls: m.stalls}
}

// finishTop holds the image's writes while it moves the rest and unites the layers. Writes that were
// already in flight need another round.
func (c *collector) finishTop(task volume.GCTask) bool {
	began := c.opt.Clock()
	c.throttle.Allow(task.Image, 0)
	steps, ok := 1, true
	for round := 0; round < gcFinishRounds && steps > 0 && ok; round++ {
		steps, _, ok = c.propose(task, gcPaceFor(true))
	}
	c.throttle.Allow(0, 0)
	return ok && c.pause(gcPaceFor(false).pauseFactor*(c.opt.Clock()-began))
}

// runBatch proposes one batch, tells done how much it has moved, and pauses. It returns false to end
// the run.
func (c *collector) runBatch(task volume.GCTask, pace gcPace, done func(moved uint64)) bool {
	began := c.opt.Clock()
	_, moved, ok := c.propose(task, pace)
	if done != nil {
		done(moved)
	}
	return ok && c.pause(pace.pauseFactor*(c.opt.Clock()-began))
}

func (c *collector) pause(d time.Duration) bool {
	select {
	case <-time.After(gcMinPause + d):
		return true
	case <-c.leadership.ended():
	case <-c.ctx.Done():
	}
	return false
}

// propose plans the next steps of a task, and returns when they are applied. moved is in the unit of
// backlogOf. ok is false if the run must end.
func (c *collector) propose(task volume.GCTask, pace gcPace) (steps int, moved uint64, ok bool) {
	ops, ok := c.plan(task, pace)
	if len(ops) == 0 {
		return 0, 0, ok
	}
	proposals := make([]*proposal, len(ops))
	for i, op := range ops {
		enc, err := op.Encode(nil)
		if err != nil {
			c.Log.Debug("cannot reclaim the space of snapshots", "err", err)
			return 0, 0, false
		}
		c.Stamp(enc)
		proposals[i] = newProposal(enc)
		proposals[i].only = c.leadership
	}
	if c.awaitAll(proposals) != nil {
		return 0, 0, false
	}
	for i, p := range proposals {
		if ops[i].Kind == volume.Merge && p.result.Err == volume.OK {
			bytes := uint64(len(ops[i].Data)) / blockBytes * blockBytes
			moved += bytes + blockBytes
			c.count.mergedBytes.Add(bytes)
		}
	}
	return len(ops), moved, true
}

// plan returns the next steps of a task. It postpones a task that cannot proceed.
func (c *collector) plan(task volume.GCTask, pace gcPace) (ops []*volume.Op, ok bool) {
	if !c.tryBeginObjectRead() {
		return nil, false
	}
	ops, err := c.Volume.GCSteps(task, pace.extents, pace.bytes)
	c.endObjectRead()
	obstacle := ""
	switch bad := badBlock(err); {
	case bad != nil:
		c.throttle.Allow(0, 0) // the repair may take seconds
		if c.host.Mend(c.ctx, bad) != nil {
			obstacle = "a block is damaged on every reachable replica: run trinas verify --repair"
		}
	case errors.Is(err, volume.ErrUnverified):
		obstacle = err.Error() + ": run trinas verify"
	case err != nil:
		c.Fail(err)
		return nil, false
	case len(ops) > 0 && !c.hasSpaceFor(ops[len(ops)-1]):
		obstacle = "the volume is out of space"
	}
	if obstacle != "" {
		c.postponed[task.Layer] = c.opt.Clock() + gcRetryAfter
		c.gcObstacle.Store(&obstacle)
		return nil, true
	}
	return ops, true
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
