// Package staging does the slow work of large writes before they get a place in the log, because every entry waits
// for those ahead of it (replica/group/DESIGN.md, "Large writes").
//
//	spread    the followers get a copy of the write                  spread.go, relay.go
//	stage     all members store a batch in the images' holes         batch.go, storer.go
//	propose   the appends have references, and the logs get records
//
// Either of the first two steps may fail on any member, whose entry then has the data. So the package must never
// decide the outcome of a write, and never let one overtake an earlier write of the same bytes. Floor 2.
package staging

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/copies"
	"trinas/replica/volume"
)

const (
	// An image's writes into holes are staged only if it has had leastBytes of them in flight within queueTime.
	queueTime = time.Second
	// turnBytes is how much an image may bring into the window before the next has its turn. It is worth a sync.
	turnBytes = 4 << 20
)

// Peers makes the calls to the followers. Each returns when the follower has done the work, or when ctx ends.
type Peers interface {
	// Push gives a follower a copy of an encoded write. If next is not 0, the follower also pushes it to that one.
	Push(ctx context.Context, to, next uint64, token copies.Token, write []byte) error
	// Stage has a follower stage those of its copies to which the concatenated references refer.
	Stage(ctx context.Context, to uint64, references []byte) error
}

// Options are the parts of a group that its Pipeline uses.
type Options struct {
	Volume volume.ID
	Peers  Peers
	Copies *copies.Store
	Log    *slog.Logger
	NameOf func(node uint64) string

	CanStage  func(*volume.Op) (now, afterFirstWrite bool) // see volume.Volume.CanStage
	StageHere func(ctx context.Context, entries [][]byte)  // see Storer.Stage
	Propose   func([]Entry)                                // must not wait for their outcome
	FlushTime func() time.Duration                         // of the volume's disk

	// WindowBytes bounds the staged writes from their spread to their proposal, and so the followers' copies.
	WindowBytes int
}

// Pipeline prepares the large writes of one leadership. It is safe for concurrent use.
type Pipeline struct {
	ctx      context.Context // ends with the leadership
	opt      Options
	spreader *spreader

	mu          sync.Mutex
	images      map[volume.FileID]*image
	windowBytes int
	turns       []*image // those with writes that wait for the window; the first has the next turn
	batches     batcher
}

// image has the large writes of one file. Guarded by Pipeline.mu.
type image struct {
	writes    []*Write // from Prepare to End, the oldest first
	holeBytes int      // of those that could be staged
	queuedAt  time.Time

	waiting     []*Write // for the window
	comingBytes int      // in the window, and not submitted yet
	ready       []*Write // submitted, and in no batch yet
	readyBytes  int
}

// state is a write's relation to the window.
type state int

const (
	outside   state = iota // it goes through the log with its data, is proposed, or has failed
	waiting                // for the window
	coming                 // it is in the window, and is being spread or admitted
	submitted              // it belongs to the batches
)

// Write is a large write from Prepare to End.
type Write struct {
	// Copies has the followers that hold the write.
	Copies Copies

	pipeline   *Pipeline
	image      *image
	file       volume.FileID
	off, end   uint64
	own        bool // it comes from the leader's node
	staged     bool
	wholeBytes int // of an own write that the appends carry

	admitted, ended chan struct{} // closed when it enters the window, and by End

	// Guarded by Pipeline.mu.
	state      state
	fillsHoles bool
	entry      Entry
	readyAt    time.Time
	unstaged   bool // it was too little for a sync, so its entry keeps the data
}

// Copies describes the copies of a write. The zero value has none.
type Copies struct {
	Token   copies.Token
	Holders []uint64
}

// NewPipeline returns the pipeline of a leadership, which ends with ctx. Until SetRoute, it stages nothing.
func NewPipeline(ctx context.Context, opt Options) *Pipeline {
	p := &Pipeline{ctx: ctx, opt: opt, spreader: newSpreader(ctx, opt), images: map[volume.FileID]*image{}}
	context.AfterFunc(ctx, p.wake) // the proposals that wait must learn that they have failed
	return p
}

// SetRoute is called at each tick. It never blocks.
func (p *Pipeline) SetRoute(route traffic.Route) {
	p.spreader.setRoute(route)
	p.mu.Lock()
	defer p.mu.Unlock()
	for file, im := range p.images {
		if len(im.writes)+len(im.ready) == 0 && time.Since(im.queuedAt) > queueTime {
			delete(p.images, file)
		}
	}
}

// Prepare returns when a write of whole blocks may ask for admission. encoded is op's encoding, and held has the copies
// that a forwarding follower has made. own says that there is no such follower. If ctx or the leadership ends first,
// ok is false. In either case the caller must call End.
func (p *Pipeline) Prepare(ctx context.Context, op *volume.Op, encoded []byte, held Copies, own bool) (w *Write, ok bool) {
	w, overlapping := p.enter(op, own)
	w.Copies = held
	for _, earlier := range overlapping { // its client may have sent it again, and will continue after this reply
		if !p.await(ctx, earlier.ended) {
			return w, false
		}
	}
	if w.staged = p.shouldStage(ctx, w, op); w.staged && !p.await(ctx, p.enterWindow(w)) {
		return w, false
	}
	if w.staged || own && p.spreader.wantsRelay() {
		w.staged = p.spreader.spread(ctx, w, encoded) && w.staged
	}
	if own && len(w.Copies.Holders) == 0 {
		w.wholeBytes = len(encoded)
		p.spreader.noteWhole(w.wholeBytes)
	}
	if !w.staged && w.admitted != nil {
		p.change(func() { p.leaveWindow(w) })
	}
	return w, ctx.Err() == nil && p.ctx.Err() == nil
}

// Staged reports whether the write's entry must be given to Submit. Otherwise the caller proposes it. w may be nil.
func (w *Write) Staged() bool { return w != nil && w.staged }

// End is called when the write has its outcome, or its caller gives up.
func (w *Write) End() {
	p, im := w.pipeline, w.image
	if w.own {
		p.spreader.noteOwnWrite(-1)
		p.spreader.noteWhole(-w.wholeBytes)
	}
	p.change(func() {
		if w.state != submitted {
			p.leaveWindow(w)
		}
		if w.fillsHoles {
			im.holeBytes -= w.bytes()
		}
		im.writes = slices.DeleteFunc(im.writes, func(other *Write) bool { return other == w })
	})
	close(w.ended)
}

func (w *Write) bytes() int { return int(w.end - w.off) }

// enter returns a new write, and the earlier ones of its bytes that have yet to end.
func (p *Pipeline) enter(op *volume.Op, own bool) (w *Write, overlapping []*Write) {
	w = &Write{pipeline: p, file: op.File, off: op.Offset, end: op.Offset + uint64(len(op.Data)), own: own, ended: make(chan struct{})}
	if own {
		p.spreader.noteOwnWrite(1)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.images[op.File] == nil {
		p.images[op.File] = &image{}
	}
	w.image = p.images[op.File]
	for _, other := range w.image.writes {
		if other.off < w.end && w.off < other.end {
			overlapping = append(overlapping, other)
		}
	}
	w.image.writes = append(w.image.writes, w)
	return w, overlapping
}

// shouldStage waits for the image's first write if only that is missing. All that a copy has in flight at its start
// would otherwise go through the log.
func (p *Pipeline) shouldStage(ctx context.Context, w *Write, op *volume.Op) bool {
	now, afterFirstWrite := p.opt.CanStage(op)
	if !now && !afterFirstWrite {
		return false
	}
	queued, oldest := p.noteHoles(w)
	if !queued || !p.spreader.reachesMajority() {
		return false
	}
	if afterFirstWrite && oldest != w && p.await(ctx, oldest.ended) {
		now, _ = p.opt.CanStage(op)
	}
	return now
}

// noteHoles counts a write into holes. It returns whether the image has a queue of those, and its oldest write.
func (p *Pipeline) noteHoles(w *Write) (queued bool, oldest *Write) {
	least := leastBytes(p.opt.FlushTime())
	p.mu.Lock()
	defer p.mu.Unlock()
	im := w.image
	if w.fillsHoles, im.holeBytes = true, im.holeBytes+w.bytes(); im.holeBytes >= least {
		im.queuedAt = time.Now()
	}
	return time.Since(im.queuedAt) < queueTime, im.writes[0]
}

// await reports whether done is closed before ctx or the leadership ends.
func (p *Pipeline) await(ctx context.Context, done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	case <-ctx.Done():
	case <-p.ctx.Done():
	}
	return false
}

// enterWindow returns a channel that is closed when a write is in the window.
func (p *Pipeline) enterWindow(w *Write) <-chan struct{} {
	w.admitted = make(chan struct{})
	p.change(func() {
		im := w.image
		if w.state, im.waiting = waiting, append(im.waiting, w); len(im.waiting) == 1 {
			p.turns = append(p.turns, im)
		}
	})
	return w.admitted
}

// change calls do under the lock, and then starts whatever may start.
func (p *Pipeline) change(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	do()
	p.fillWindow()
	p.startBatch()
}

func (p *Pipeline) wake() { p.change(func() {}) }

// The functions from here on need mu.

// fillWindow admits whole turns, so it may exceed the window by one.
func (p *Pipeline) fillWindow() {
	for len(p.turns) > 0 && p.windowBytes < p.opt.WindowBytes {
		im := p.turns[0]
		for used := 0; used < min(turnBytes, p.opt.WindowBytes) && len(im.waiting) > 0; {
			w := im.waiting[0]
			im.waiting, w.state = slices.Delete(im.waiting, 0, 1), coming
			used, p.windowBytes, im.comingBytes = used+w.bytes(), p.windowBytes+w.bytes(), im.comingBytes+w.bytes()
			close(w.admitted)
		}
		if p.turns = slices.Delete(p.turns, 0, 1); len(im.waiting) > 0 {
			p.turns = append(p.turns, im)
		}
	}
}

// leaveWindow takes a write out of the window, or out of the line for it.
func (p *Pipeline) leaveWindow(w *Write) {
	switch im := w.image; w.state {
	case waiting:
		if im.waiting = slices.DeleteFunc(im.waiting, func(other *Write) bool { return other == w }); len(im.waiting) == 0 {
			p.turns = slices.DeleteFunc(p.turns, func(other *image) bool { return other == im })
		}
	case coming:
		im.comingBytes -= w.bytes()
		p.windowBytes -= w.bytes()
	case submitted:
		p.windowBytes -= w.bytes()
	}
	w.state = outside
}
