package group

import (
	"context"
	"sync/atomic"
	"time"

	"trinas/replica/group/internal/staging"
	"trinas/replica/internal/lead"
)

// View is this node's knowledge of a group's leadership. Whenever the leader or term changes, a new
// View is created and the old one ends. Only its atomic fields change.
type View struct {
	Leader  uint64 // 0: unknown
	Term    uint64
	readyAt uint64 // as leader: index of the term's first entry; reads wait until it is applied

	leaseUntil atomic.Int64 // as leader: reads are safe before this time on the group's clock

	handover lead.Handover // as leader: how it has become that
	chosen   atomic.Bool   // as leader: an admin has asked for this leadership

	pipeline *staging.Pipeline // as leader of a volume: prepares its large writes

	ctx context.Context // ends with the view, which cancels calls to the leader
	end context.CancelFunc
}

func newView(leader, term uint64) *View {
	v := &View{Leader: leader, Term: term}
	v.ctx, v.end = context.WithCancel(context.Background())
	return v
}

func (v *View) ended() <-chan struct{} { return v.ctx.Done() }

// Changes returns a channel that is closed when v ends, so that a caller can retry after a leader
// change. It returns nil if v is nil or has already ended.
func (v *View) Changes() <-chan struct{} {
	if v == nil || v.ctx.Err() != nil {
		return nil
	}
	return v.ended()
}

// leased reports whether the leader may answer a read from its own replica at now.
func (v *View) leased(now time.Duration) bool { return int64(now) < v.leaseUntil.Load() }

// Leader returns the group's leader as far as this member knows, or 0 if there is none.
func (g *Group) Leader() uint64 { return g.view.Load().Leader }

// Term returns the current term as far as this member knows.
func (g *Group) Term() uint64 { return g.view.Load().Term }

// Applied returns the index of the last entry that was applied locally.
func (g *Group) Applied() uint64 { return g.applied.get() }

// AwaitApplied waits until the entry at index is applied locally. It returns ErrNotPrimary if ctx
// ends first.
func (g *Group) AwaitApplied(ctx context.Context, index uint64) error {
	return g.applied.wait(ctx, index)
}

// View returns the current view.
func (g *Group) View() *View { return g.view.Load() }

// Serves reports whether this member is the leader in v and has applied every entry that was
// acknowledged before its term.
func (g *Group) Serves(v *View) bool { return v.Leader == g.self && g.applied.get() >= v.readyAt }

// Within returns a context that ends with ctx or with v, whichever is first. The caller must call
// cancel.
func (v *View) Within(ctx context.Context) (both context.Context, cancel context.CancelFunc) {
	both, end := context.WithCancel(ctx)
	stop := context.AfterFunc(v.ctx, end)
	return both, func() {
		stop()
		end()
	}
}

// Context returns a context that ends with v. Calls to v's leader use it, so that they are
// cancelled when the leader or term changes.
func (v *View) Context() context.Context { return v.ctx }
