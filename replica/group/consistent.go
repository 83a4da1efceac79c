package group

import (
	"encoding/binary"
	"sync"
	"time"
)

// After a restart or a resync, a replica's objects may be ahead of its table
// (volume/consistent.go). This file detects when the two are consistent again ("settled"), and
// keeps readers out until then.

// tryBeginObjectRead reports whether the volume's objects may be read now. If it returns true, the
// objects are consistent with the table, and no resync begins until endObjectRead is called. It
// never blocks.
func (g *Group) tryBeginObjectRead() bool {
	if !g.readers.enter() {
		return false
	}
	if !g.Volume.Consistent() {
		g.readers.leave()
		return false
	}
	return true
}

// endObjectRead must be called after each successful tryBeginObjectRead.
func (g *Group) endObjectRead() { g.readers.leave() }

// objectReaders provides mutual exclusion between readers of objects and resyncs. Unlike a
// sync.RWMutex, it refuses readers instead of blocking them, and a resync that waits for it counts
// as idle in the virtual time of tests.
type objectReaders struct {
	mu       sync.Mutex
	active   int
	excluded bool          // a resync is running, or waits for the active readers
	drained  chan struct{} // closed when the last reader has left; nil if no resync waits
}

func (r *objectReaders) enter() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.excluded {
		r.active++
	}
	return !r.excluded
}

func (r *objectReaders) leave() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.active--; r.active == 0 && r.drained != nil {
		close(r.drained)
		r.drained = nil
	}
}

// exclude waits until no reader is active. New readers are refused until admit is called.
func (r *objectReaders) exclude() {
	r.mu.Lock()
	r.excluded = true
	var drained chan struct{}
	if r.active > 0 {
		drained = make(chan struct{})
		r.drained = drained
	}
	r.mu.Unlock()
	if drained != nil {
		<-drained
	}
}

func (r *objectReaders) admit() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.excluded = false
}

// settleSoon wakes settleLoop after Open or a resync, when file data may be newer than the metadata
// table. Reads are refused until this replica has caught up with the leader's applied index.
func (g *Group) settleSoon() {
	select {
	case g.unsettled <- struct{}{}:
	default:
	}
}

// settleLoop calls settle after Open and after each resync attempt, until the group closes.
func (g *Group) settleLoop() {
	for {
		select {
		case <-g.unsettled:
			g.settle()
		case <-g.ctx.Done():
			return
		}
	}
}

// settle asks the leader for its applied index and waits until this replica has applied that index
// too, which makes the replica consistent. It gives up if a resync intervenes, because the resync
// calls settleSoon when it ends.
func (g *Group) settle() {
	for try := 0; ; try++ {
		settle := g.Volume.BeginSettle()
		if index, err := g.leaderIndex(); err == nil {
			if settle(index) && g.applied.wait(g.ctx, index) == nil {
				g.finishResync()
			}
			return
		}
		select {
		case <-time.After(min(retryFirst<<min(try, 10), time.Second)):
		case <-g.ctx.Done():
			return
		}
	}
}

// finishResync marks an unfinished resync as complete, after taking a checkpoint. The checkpoint
// that came with the resync is older than the data that the resync copied. With that checkpoint, a
// rescue without the log would read zeros for the blocks that were freed in between.
func (g *Group) finishResync() {
	if unfinished, _ := g.Volume.Unfinished(); unfinished { // FinishResync reports any error
		g.Checkpoint(g.ctx)
	}
	g.failUnlessPostponed(g.Volume.FinishResync(g.ctx))
}

// leaderIndex returns the leader's applied index as of some time after the call began.
func (g *Group) leaderIndex() (uint64, error) {
	v := g.view.Load()
	if v.Leader == g.self {
		if err := g.readIndex(g.ctx, v); err != nil {
			return 0, err
		}
		return g.applied.get(), nil
	}
	b, err := g.callLeader(g.ctx, g.newCall(callIndex))
	if err != nil {
		return 0, err
	}
	if len(b) < answerHeadBytes+8 || b[0] != statusDone {
		return 0, ErrNotPrimary
	}
	return binary.LittleEndian.Uint64(b[answerHeadBytes:]), nil
}
