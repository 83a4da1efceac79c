package replica

import (
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/volume"
)

// orderQueue keeps mutations that wait for a primary in order with later mutations. A client may
// have abandoned a request that still waits here: it has retried over another connection or under
// another identity, received a reply, and continued. If the old request ran after the client's
// later ones, it would undo them. A mutation therefore does not start while an older mutation of
// the same bytes or the same name is waiting.
type orderQueue struct {
	arrivals atomic.Uint64 // counts all mutations, waiting or not
	length   atomic.Int64  // number of waiting mutations; if 0, older skips the lookup

	mu    sync.Mutex
	byKey map[orderKey][]*queuedOp
}

// orderKey identifies an item whose mutations must stay in order: a file's content and attributes,
// or a name in a directory.
type orderKey struct {
	vol  volume.ID
	file volume.FileID
	name string // "": the file itself
}

// queuedOp is a waiting mutation.
type queuedOp struct {
	arrival uint64
	op      *volume.Op
	left    chan struct{} // closed when it stops waiting, whatever the outcome
}

// orderKeys returns the files and names that op changes or depends on.
func orderKeys(vol volume.ID, op *volume.Op) []orderKey {
	var keys []orderKey
	order := op.Kind.Order()
	if order&volume.OrderFile != 0 {
		keys = append(keys, orderKey{vol, op.File, ""})
	}
	if order&volume.OrderName != 0 {
		keys = append(keys, orderKey{vol, op.File, op.Name})
	}
	if order&volume.OrderName2 != 0 {
		keys = append(keys, orderKey{vol, op.File2, op.Name2})
	}
	if order&volume.OrderFiles != 0 {
		for _, f := range op.Files {
			keys = append(keys, orderKey{vol, f.File, ""})
		}
	}
	return keys
}

// enter records a mutation as waiting. arrival is its sequence number from arrivals.
func (l *orderQueue) enter(vol volume.ID, op *volume.Op, arrival uint64) *queuedOp {
	p := &queuedOp{arrival: arrival, op: op, left: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byKey == nil {
		l.byKey = map[orderKey][]*queuedOp{}
	}
	for _, at := range orderKeys(vol, op) {
		l.byKey[at] = append(l.byKey[at], p)
	}
	l.length.Add(1)
	return p
}

// leave undoes enter, and wakes the mutations that wait for p.
func (l *orderQueue) leave(vol volume.ID, p *queuedOp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range orderKeys(vol, p.op) {
		l.byKey[at] = slices.DeleteFunc(l.byKey[at], func(o *queuedOp) bool { return o == p })
		if len(l.byKey[at]) == 0 {
			delete(l.byKey, at)
		}
	}
	l.length.Add(-1)
	close(p.left)
}

// older returns an earlier waiting mutation that op must wait for, or nil. arrival is the sequence
// number of op.
func (l *orderQueue) older(vol volume.ID, op *volume.Op, arrival uint64) *queuedOp {
	if l.length.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range orderKeys(vol, op) {
		for _, p := range l.byKey[at] {
			if p.arrival < arrival && (!ofBytes(p.op) || !ofBytes(op) || op.Overlaps(p.op)) {
				return p
			}
		}
	}
	return nil
}

// ofBytes reports whether op changes only a byte range of a file.
func ofBytes(op *volume.Op) bool { return op.Kind == volume.Write || op.Kind == volume.Deallocate }
