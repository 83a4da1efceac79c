package group

import (
	"encoding/binary"
	"sync"
	"time"
)

// After a restart or a resync a replica's objects are ahead of its table (volume/consistent.go).
// This file finds out when that has ended, and keeps readers away until then.

// enterObjects reports whether the volume's objects may be read now: they are consistent with the
// table, and no resync begins before leaveObjects. It never waits.
func (g *Group) enterObjects() bool {
	if !g.readers.enter() {
		return false
	}
	if !g.Volume.Consistent() {
		g.readers.leave()
		return false
	}
	return true
}

// leaveObjects ends an enterObjects that has succeeded.
func (g *Group) leaveObjects() { g.readers.leave() }

// objectReaders keeps readers of objects and resyncs apart. Unlike a sync.RWMutex it refuses
// readers instead of blocking them, and a resync that waits for it is idle in virtual time.
type objectReaders struct {
	mu       sync.Mutex
	active   int
	excluded bool          // a resync is running, or waits for the active readers
	drained  chan struct{} // closed when the last of them has left; nil: nobody waits for that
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

// exclude returns when no reader is active. None enters until admit.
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

// settleSoon tells settleLoop that the objects may be ahead of the table.
func (g *Group) settleSoon() {
	select {
	case g.unsettled <- struct{}{}:
	default:
	}
}

// settleLoop settles the volume after the start and after each attempt at a resync, until the
// group closes.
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

// settle asks the primary for its applied index, and returns when this replica has applied it too
// and so is consistent. It gives up if a resync interferes: that calls settleSoon when it ends.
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

// finishResync takes a checkpoint first. The one that the resync brought is older than the bytes that it
// copied, and a rescue without the log would take zeros for the blocks that were freed in between.
func (g *Group) finishResync() {
	if unfinished, _ := g.Volume.Unfinished(); unfinished { // FinishResync reports an error
		g.Checkpoint(g.ctx)
	}
	g.failUnlessPutOff(g.Volume.FinishResync(g.ctx))
}

// leaderIndex is the primary's applied index, at a moment after the call began.
func (g *Group) leaderIndex() (uint64, error) {
	v := g.view.Load()
	if v.Leader == g.self {
		if err := g.readIndex(g.ctx, v); err != nil {
			return 0, err
		}
		return g.applied.get(), nil
	}
	b, err := g.fromPrimary(g.ctx, binary.LittleEndian.AppendUint64([]byte{callIndex}, g.ID))
	if err != nil {
		return 0, err
	}
	if len(b) < answerHeadBytes+8 || b[0] != statusDone {
		return 0, ErrNotPrimary
	}
	return binary.LittleEndian.Uint64(b[answerHeadBytes:]), nil
}
