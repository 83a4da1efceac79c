package group

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/admit"
	"trinas/replica/volume"
)

// ErrNotPrimary means that this node does not lead the group, or lost the leadership before the
// outcome was known. The operation may or may not have taken effect. The caller retries it with the
// same RequestID, and the volume answers a duplicate with the original result.
var ErrNotPrimary = errors.New("not the primary, or no longer")

// ErrNotSent is an ErrNotPrimary for an operation that is known to have had no effect.
var ErrNotSent = fmt.Errorf("%w: nothing was done", ErrNotPrimary)

// ErrClosed means that the node is shutting down.
var ErrClosed = errors.New("the node is shutting down")

// proposal is an operation that is being replicated through the log. The proposer may read index, term
// and result only after await has returned nil. A proposal can outlive its proposer, so it releases
// its own ticket.
type proposal struct {
	data []byte // the entry; from admission on a copy, which may become part of the log
	only *View  // the only leadership in which it may be appended; nil: any

	// The holders have a copy of data, and get reference instead (references.go).
	reference []byte
	holders   []uint64
	staged    bool   // they and the leader were asked to store it
	origin    uint64 // the holder that has forwarded the write, or 0

	// cancelled is closed when the proposer gives up. From then on the entry is no longer appended.
	cancelled <-chan struct{}
	onEnd     func() // if not nil, it is called once the outcome is known; it must not block

	queue       *admit.Queue // issued the ticket
	ticket      admit.Ticket
	index, term uint64 // index 0: it was never appended to the log
	result      volume.Result
	err         error
	done        chan struct{}
}

func newProposal(data []byte) *proposal {
	return &proposal{data: data, done: make(chan struct{})}
}

// fail ends p with an error. The ticket of a proposal that was appended has been released by finish
// or abandon.
func (p *proposal) fail(err error) {
	if p.err = err; p.index == 0 {
		p.queue.Done(p.ticket, false)
	}
	p.end()
}

func (p *proposal) end() {
	if p.onEnd != nil {
		p.onEnd()
	}
	close(p.done)
}

// await returns the outcome of a proposal that was posted. If the proposer gives up first, the outcome
// is unknown, and the error is ErrNotPrimary.
func (p *proposal) await() error {
	select {
	case <-p.done:
	case <-p.cancelled:
		if !isClosed(p.done) {
			return ErrNotPrimary
		}
	}
	return p.err
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// proposals tracks the entries that were appended during this leadership and are not applied yet.
type proposals struct {
	queue         *admit.Queue
	acceptedBytes atomic.Uint64 // of all proposals that were ever appended

	mu      sync.Mutex // taken before the queue's lock
	byIndex map[uint64]*proposal
}

func (t *proposals) init(limitBytes int, largeTarget func() time.Duration) {
	t.queue = admit.NewQueue(limitBytes, largeTarget)
	t.byIndex = map[uint64]*proposal{}
}

// inFlight returns the number of proposals in flight, that is, those that hold a ticket.
func (t *proposals) inFlight() int64 { return t.queue.InFlight() }

// load returns the number of pending proposals that are in the log, and the bytes in flight.
func (t *proposals) load() (inLog, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byIndex), t.queue.Bytes()
}

// accept records the index and term of each proposal in ps. ents are the entries that Raft created
// for them, in the same order.
func (t *proposals) accept(ps []*proposal, ents []*raftpb.Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, p := range ps {
		p.index, p.term = ents[i].GetIndex(), ents[i].GetTerm()
		t.byIndex[p.index] = p
		t.acceptedBytes.Add(uint64(len(ents[i].GetData())))
	}
}

// finish delivers the result of the applied entry at index to its proposer, if it was proposed on
// this node.
func (t *proposals) finish(index, term uint64, res *volume.Result) {
	t.mu.Lock()
	p := t.byIndex[index]
	if p != nil {
		delete(t.byIndex, index)
		t.queue.Done(p.ticket, true)
	}
	t.mu.Unlock()
	switch {
	case p == nil:
	case p.term != term:
		p.fail(ErrNotPrimary)
	default:
		p.result = *res
		p.end()
	}
}

// abandon fails all pending proposals that are in the log. It is called when the leadership ends.
func (t *proposals) abandon() {
	t.mu.Lock()
	ps := t.byIndex
	t.byIndex = map[uint64]*proposal{}
	for _, p := range ps {
		t.queue.Done(p.ticket, false)
	}
	t.mu.Unlock()
	for _, p := range ps {
		p.fail(ErrNotPrimary)
	}
}
