package group

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group/internal/admit"
	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/copies"
	"trinas/replica/internal/flow"
	"trinas/replica/volume"
)

// While its own large writes fill its port, a leader relays them: it pushes each to one follower, which pushes it to
// the other. Both appends then carry references (references.go). A write is proposed only after its relay has ended,
// so a failed relay only means that the entry goes whole.

const (
	// relaysInFlight keeps both links busy: each has one write that is being sent, and one that waits.
	relaysInFlight = 4
	// relayDepth is the number of concurrent large writes from which they count as a queue. A guest's single
	// write may arrive as two.
	relayDepth = 3
)

// relayer is a leader's state for its own large writes.
type relayer struct {
	route atomic.Pointer[relayRoute] // nil: there are no relays
	turns *admit.Queue               // lets the images take turns; each relay counts as one byte
	bytes atomic.Int64               // of the relays in flight

	writes          atomic.Int64 // in Serve, relayed or not
	queued          atomic.Bool  // they have reached relayDepth since the previous tick
	direct, relayed atomic.Int64 // those of them that have passed the relayer

	// attempt is shared by all routes up to the next failure. Raft loop owner only.
	attempt relayAttempt

	mu sync.Mutex
	// lines has each image's writes that have yet to pass the relayer, the oldest first. That one's channel is closed.
	lines map[volume.FileID][]chan struct{}
}

// relayAttempt ends when a relay fails, so that the writes behind it do not wait for a timeout each.
type relayAttempt struct {
	ctx  context.Context
	fail context.CancelFunc
}

// relayRoute is immutable.
type relayRoute struct {
	traffic.Route
	relayAttempt
	queued bool // at its tick
}

func (r *relayer) init() {
	r.turns, r.lines = admit.NewQueue(relaysInFlight, nil), map[volume.FileID][]chan struct{}{}
	r.attempt.ctx, r.attempt.fail = context.WithCancel(context.Background())
}

// reset ends the route and all relays. Raft loop owner only.
func (r *relayer) reset() {
	r.route.Store(nil)
	r.attempt.fail()
	r.attempt.ctx, r.attempt.fail = context.WithCancel(context.Background())
}

// tick sets the route. Raft loop owner of a leader only.
func (r *relayer) tick(d *traffic.Director, followers []traffic.Follower) {
	own := traffic.OwnWrites{Queued: r.queued.Swap(r.writes.Load() >= relayDepth), Failed: r.attempt.ctx.Err() != nil,
		Direct: r.direct.Load() > 0, Relayed: r.relayed.Load() > 0}
	if own.Failed {
		r.reset()
	}
	if route := d.Route(followers, own); route.First != 0 {
		r.route.Store(&relayRoute{route, r.attempt, own.Queued})
	} else {
		r.route.Store(nil)
	}
}

// enter adds a write to its image's line. The channel is closed once the earlier ones have left.
func (r *relayer) enter(image volume.FileID) chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	place := make(chan struct{})
	if r.lines[image] = append(r.lines[image], place); len(r.lines[image]) == 1 {
		close(place)
	}
	return place
}

func (r *relayer) leave(image volume.FileID, place chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.Index(r.lines[image], place)
	line := slices.Delete(r.lines[image], i, i+1)
	if r.lines[image] = line; len(line) == 0 {
		delete(r.lines, image)
	} else if i == 0 {
		close(line[0])
	}
}

// serveLargeWrite is Serve for a write that may be relayed. It lets none overtake an earlier one of its image, as the
// admission queue does: a client may have repeated that one, and then continued.
func (g *Group) serveLargeWrite(ctx context.Context, op *volume.Op, enc []byte, res *volume.Result) error {
	r := &g.relayer
	if r.writes.Add(1) >= relayDepth {
		r.queued.Store(true)
	}
	defer r.writes.Add(-1)
	place := r.enter(op.File)
	copied := g.relay(ctx, op.File, enc)
	select {
	case <-place:
	case <-ctx.Done():
	}
	if r.leave(op.File, place); ctx.Err() != nil {
		return ErrNotSent
	}
	passed := &r.direct
	if copied != nil {
		passed = &r.relayed
	}
	passed.Add(1)
	defer passed.Add(-1)
	return g.mutate(ctx, op, enc, res, copied)
}

// relay gives both followers a copy of a write. It returns nil if there is no route or no queue, or if that fails.
func (g *Group) relay(ctx context.Context, image volume.FileID, enc []byte) *copiedWrite {
	r := &g.relayer
	if route := r.route.Load(); route == nil || !route.queued && !r.queued.Load() {
		return nil
	}
	turn, err := r.turns.Enter(ctx, admit.Request{Image: image, Bytes: 1}, nil)
	defer r.turns.Done(turn, false)
	route := r.route.Load()
	if err != nil || route == nil || route.ctx.Err() != nil {
		return nil
	}
	size := int64(len(enc))
	defer r.bytes.Add(-size)
	timeout := route.timeout(max(r.bytes.Add(size), relaysInFlight*size), g.proposed.queue.Bytes())
	relaying, cancel := context.WithTimeout(flow.With(ctx, flow.ID{Volume: g.ID, File: uint64(image)}), timeout)
	defer cancel()
	defer context.AfterFunc(route.ctx, cancel)()

	c := &copiedWrite{token: g.opt.Copies.NewToken(), holders: [2]uint64{route.First, route.Second}}
	head := binary.LittleEndian.AppendUint64(append(g.newCall(callRelay), c.token[:]...), route.Second)
	if _, err = g.net.Call(relaying, route.First, head, enc); err == nil {
		return c
	}
	if ctx.Err() == nil && route.ctx.Err() == nil {
		g.Log.Debug("a relay has failed, so the primary sends the writes to each secondary", "peer", g.host.NameOf(route.First), "err", err)
		route.fail()
	}
	return nil
}

// timeout allows for pushRoundTrips of a sound route, which has twice the direct speed, and for the entries that may
// still be sent whole. It does not follow the relays' own durations, because a slow follower would raise those.
func (r *relayRoute) timeout(relayedBytes int64, proposedBytes int) time.Duration {
	seconds := float64(pushRoundTrips*relayedBytes/2+int64(proposedBytes)) / r.DirectBytesPerSecond
	return min(max(time.Duration(seconds*float64(time.Second)), shortestPush), longestPush)
}

// answerRelay pushes the leader's write to the second follower, and keeps a copy too.
func (g *Group) answerRelay(ctx context.Context, token copies.Token, second uint64, enc, reply []byte) ([]byte, error) {
	var op volume.Op
	if err := op.Decode(enc); err != nil {
		return nil, err
	}
	if !g.forwarder.hasGoodLink(second) {
		return nil, errors.New("its link to the other secondary is faulty")
	}
	// The leader cancels the call sooner, unless it has frozen.
	ctx, cancel := context.WithTimeout(flow.With(ctx, flow.ID{Volume: g.ID, File: uint64(op.File)}), longestPush)
	defer cancel()
	if _, err := g.net.Call(ctx, second, append(g.newCall(callKeep), token[:]...), enc); err != nil {
		return nil, err
	}
	return g.forwarder.answerKeep(token, enc, reply)
}
