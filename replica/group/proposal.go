package group

import (
	"errors"
	"fmt"
	"slices"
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

// proposal is an operation that is being replicated through the log. The proposer waits on done,
// and may then read index, term, result and err.
type proposal struct {
	data []byte // the entry; from admission on a copy, which may become part of the log
	only *View  // the only leadership in which it may be appended; nil: any

	index, term uint64    // index 0: it was never appended to the log
	bytes       int       // its share of the in-flight budget
	large       int       // if it is large: bytes of all large proposals in flight at admission
	placed      time.Time // if it is large: when it was assigned its index
	result      volume.Result
	err         error
	done        chan struct{}
}

func newProposal(data []byte) *proposal {
	return &proposal{data: data, bytes: len(data), done: make(chan struct{})}
}

func (p *proposal) fail(err error) {
	p.err = err
	close(p.done)
}

// proposals tracks the entries that were appended during this leadership and are not applied yet.
// It also bounds their total size.
type proposals struct {
	budget        admit.Budget
	acceptedBytes atomic.Uint64 // of all proposals that were ever appended

	mu      sync.Mutex // taken before the budget's lock
	byIndex map[uint64]*proposal
}

func (t *proposals) init(limitBytes int, largeTarget func() time.Duration) {
	t.budget.Init(limitBytes, largeTarget)
	t.byIndex = map[uint64]*proposal{}
}

// reserve waits until p fits into the budget, and copies its data. The reservation is released when p's
// entry is applied or abandoned, or by unreserve if p was never appended.
func (t *proposals) reserve(p *proposal) {
	p.large = t.budget.Reserve(p.bytes)
	p.data = slices.Clone(p.data)
}

// inFlight returns the number of proposals in flight, that is, those that hold a reservation.
func (t *proposals) inFlight() int64 { return t.budget.Count() }

// load returns the number of pending proposals that are in the log, and the total bytes reserved.
func (t *proposals) load() (inLog, bytes int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byIndex), t.budget.Bytes()
}

func (t *proposals) unreserve(p *proposal) { t.budget.Release(p.bytes) }

// accept records the index and term of each proposal in ps. ents are the entries that Raft created
// for them, in the same order.
func (t *proposals) accept(ps []*proposal, ents []*raftpb.Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, p := range ps {
		p.index, p.term = ents[i].GetIndex(), ents[i].GetTerm()
		if p.large > 0 {
			p.placed = time.Now()
		}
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
		if p.large > 0 {
			t.budget.Learn(p.large, time.Since(p.placed))
		}
		t.budget.Release(p.bytes)
	}
	t.mu.Unlock()
	switch {
	case p == nil:
	case p.term != term:
		p.fail(ErrNotPrimary)
	default:
		p.result = *res
		close(p.done)
	}
}

// abandon fails all pending proposals that are in the log. It is called when the leadership ends.
func (t *proposals) abandon() {
	t.mu.Lock()
	ps := t.byIndex
	t.byIndex = map[uint64]*proposal{}
	for _, p := range ps {
		t.budget.Release(p.bytes)
	}
	t.mu.Unlock()
	for _, p := range ps {
		p.fail(ErrNotPrimary)
	}
}
