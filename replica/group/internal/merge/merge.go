// Package merge paces the garbage collection of a volume.
//
// The leader reclaims the space that snapshots have left behind, by proposing batches of garbage
// collection entries (Volume.GCSteps). Tasks take turns, and each batch is followed by a pause.
//
// A merge of an image's top layer can only end when that layer is empty, and the guest keeps
// filling it. A large top layer is therefore frozen, so that the replicas can merge it locally. The
// small ones that remain run one at a time, the smallest first, and get every second batch. While
// one makes no progress, it first gets larger batches. If that does not help either, the image's
// writes are throttled to half of what the merge moves. For the last batch they are held.
//
// The package must never leave an image throttled when Run returns. Floor 2.
package merge

import (
	"context"
	"maps"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// gcPace is the size of a batch, and the pause after it as a multiple of its duration. The pause is
// never shorter than the batch, because a batch makes partial writes to its image start again.
type gcPace struct {
	extents     int
	bytes       uint64
	pauseFactor time.Duration
}

// gcPaceFor returns the gentle pace, which guests hardly notice, or the fast one. Local merges have their
// own (localbatch.go).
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
	// gcFreezeFrom is the backlog from which a top layer is frozen.
	gcFreezeFrom = 4 << 20
)

// Volume is the volume whose garbage is collected, on its leader.
type Volume interface {
	// IsServing reports whether the leadership in which Run began still lasts.
	IsServing() bool
	// Tasks lists the layers that have yet to be merged or removed.
	Tasks() []volume.GCTask
	// MergesLocally reports whether the replicas may copy the data themselves now (volume.LocalMerge).
	MergesLocally() bool
	// GuestOperations returns a number that grows while guests use the volume.
	GuestOperations() uint64
	// Plan returns the next steps of a task, within the given limits. blocked means that the task cannot
	// proceed for now. ok is false if the run must end.
	Plan(task volume.GCTask, extents int, bytes uint64) (ops []*volume.Op, blocked, ok bool)
	// Commit returns once the steps are applied. moved counts their bytes, and a block for each extent.
	Commit(ops []*volume.Op) (moved uint64, ok bool)
}

// Throttle limits the writes of one image (admit.Queue).
type Throttle interface {
	Allow(image volume.FileID, bytes int64)
}

// Config holds what Run needs from the group.
type Config struct {
	Volume   Volume
	Throttle Throttle
	Clock    func() time.Duration
	Ended    <-chan struct{} // closed when the leadership ends
}

// collector is one call of Run.
type collector struct {
	Config
	ctx       context.Context
	postponed map[volume.ObjectID]time.Duration // until when
	lastTurn  volume.ObjectID
	guestOps  uint64        // the number of their operations at the last batch
	activeAt  time.Duration // when that number last changed
	top       topMerge
	local     localBatch
	frozen    map[volume.FileID]uint64 // the backlog with which each image's top was last frozen; 0: never again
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
func backlogOf(task volume.GCTask) uint64 { return task.Bytes + uint64(task.Extents)*disk.BlockBytes }

// Run collects garbage until none is left or it cannot proceed. It reports whether none is left.
func Run(ctx context.Context, config Config) (finished bool) {
	c := &collector{Config: config, ctx: ctx, postponed: map[volume.ObjectID]time.Duration{}, frozen: map[volume.FileID]uint64{},
		guestOps: config.Volume.GuestOperations(), activeAt: config.Clock()}
	defer c.Throttle.Allow(0, 0)
	for c.Volume.IsServing() {
		top, other := c.chooseTasks()
		if top == nil {
			c.Throttle.Allow(0, 0)
		}
		if top == nil && other == nil {
			return len(c.postponed) == 0
		}
		if other != nil && !c.runOther(*other) || top != nil && !c.mergeTop(*top) {
			break
		}
	}
	return false
}

// runOther runs one batch of a task that is no merge of a top layer. It returns false to end the run.
func (c *collector) runOther(task volume.GCTask) bool {
	idle := c.isIdle()
	if task.Local = c.Volume.MergesLocally(); !task.Local {
		return c.runBatch(task, gcPaceFor(idle), nil)
	}
	return c.runBatch(task, c.local.pace(idle), func(b batch) { c.local.adjust(b, idle) })
}

// chooseTasks returns the merge of a top layer to work on, and the next of the other tasks in turn.
func (c *collector) chooseTasks() (top, other *volume.GCTask) {
	now := c.Clock()
	maps.DeleteFunc(c.postponed, func(_ volume.ObjectID, until time.Duration) bool { return until <= now })
	weight := func(task *volume.GCTask) uint64 {
		if task.Layer == c.top.layer {
			return backlogOf(*task) / 4 // stay with it, unless another one is much smaller
		}
		return backlogOf(*task)
	}
	for _, task := range c.Volume.Tasks() {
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
	now := c.Clock()
	if n := c.Volume.GuestOperations(); n != c.guestOps {
		c.guestOps, c.activeAt = n, now
	}
	return now-c.activeAt >= gcIdleAfter
}

// mergeTop runs one batch of a top layer's merge, or finishes it. It returns false to end the run.
func (c *collector) mergeTop(task volume.GCTask) bool {
	if c.mayFreeze(task) {
		_, ok := c.Volume.Commit([]*volume.Op{{Kind: volume.FreezeTop, File: task.Layer}})
		return ok
	}
	m, fast := &c.top, gcPaceFor(true)
	m.judge(task, c.Clock())
	if task.Extents <= fast.extents && task.Bytes <= fast.bytes/2 {
		return c.finishTop(task)
	}
	if m.stalls < gcThrottleAfter {
		c.Throttle.Allow(0, 0)
	}
	return c.runBatch(task, gcPaceFor(m.stalls >= gcFastAfter || c.isIdle()), func(b batch) {
		if m.moved += b.moved; m.stalls >= gcThrottleAfter {
			c.Throttle.Allow(task.Image, int64(b.moved/2))
		}
	})
}

// mayFreeze reports whether to freeze a top layer, and records that. Each of an image's tops must be much
// smaller than the one before. Otherwise its guest outruns local merges too, and has to be throttled.
func (c *collector) mayFreeze(task volume.GCTask) bool {
	backlog := backlogOf(task)
	if before, again := c.frozen[task.Image]; again && backlog >= before/2 {
		c.frozen[task.Image] = 0
		return false
	}
	if backlog < gcFreezeFrom || !c.Volume.MergesLocally() {
		return false
	}
	c.frozen[task.Image] = backlog
	return true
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
	began := c.Clock()
	c.Throttle.Allow(task.Image, 0)
	b, ok := batch{steps: 1}, true
	for round := 0; round < gcFinishRounds && b.steps > 0 && ok; round++ {
		b, ok = c.propose(task, gcPaceFor(true))
	}
	c.Throttle.Allow(0, 0)
	return ok && c.pause(gcPaceFor(false).pauseFactor*(c.Clock()-began))
}

// runBatch proposes one batch, tells done about it, and pauses. It returns false to end the run.
func (c *collector) runBatch(task volume.GCTask, pace gcPace, done func(batch)) bool {
	began := c.Clock()
	b, ok := c.propose(task, pace)
	if done != nil {
		done(b)
	}
	return ok && c.pause(pace.pauseFactor*(c.Clock()-began))
}

func (c *collector) pause(d time.Duration) bool {
	select {
	case <-time.After(gcMinPause + d):
		return true
	case <-c.Ended:
	case <-c.ctx.Done():
	}
	return false
}

// batch describes one that was proposed.
type batch struct {
	steps        int
	moved        uint64        // in the unit of backlogOf
	plan, commit time.Duration // the time to read its data, and then until it was applied
}

// propose plans the next steps of a task, and returns when they are applied. It postpones a task that
// cannot proceed. ok is false if the run must end.
func (c *collector) propose(task volume.GCTask, pace gcPace) (b batch, ok bool) {
	began := c.Clock()
	ops, blocked, ok := c.Volume.Plan(task, pace.extents, pace.bytes)
	if blocked {
		c.postponed[task.Layer] = c.Clock() + gcRetryAfter
	}
	if b.steps, b.plan = len(ops), c.Clock()-began; b.steps == 0 {
		return b, ok
	}
	b.moved, ok = c.Volume.Commit(ops)
	b.commit = c.Clock() - began - b.plan
	return b, ok
}
