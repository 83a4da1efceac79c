package replica

import (
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/volume"
)

// orderQueue keeps changes that wait for a primary in order with those that come after them. A client may have given up what waits
// here: it has asked again, over another connection or under another name, was answered, and went on. Carried out after what
// came then, the old one would undo it. So a change does not start while an older one of the same bytes or the same name waits.
type orderQueue struct {
	arrivals atomic.Uint64 // of changes, waiting or not
	length   atomic.Int64  // how many wait: without any nobody looks further

	mu     sync.Mutex
	places map[orderKey][]*queuedOp
}

// orderKey is what the order of changes matters for: a file's content and attributes, or a name in a directory.
type orderKey struct {
	vol  volume.ID
	file volume.FileID
	name string // "": the file itself
}

// queuedOp is a change that waits.
type queuedOp struct {
	arrival uint64
	op      *volume.Op
	left    chan struct{} // closed when it does not wait any more, whatever became of it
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

// enter has a change wait that came as the arrival-th.
func (l *orderQueue) enter(vol volume.ID, op *volume.Op, arrival uint64) *queuedOp {
	p := &queuedOp{arrival: arrival, op: op, left: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.places == nil {
		l.places = map[orderKey][]*queuedOp{}
	}
	for _, at := range orderKeys(vol, op) {
		l.places[at] = append(l.places[at], p)
	}
	l.length.Add(1)
	return p
}

// leave ends what enter began.
func (l *orderQueue) leave(vol volume.ID, p *queuedOp) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range orderKeys(vol, p.op) {
		l.places[at] = slices.DeleteFunc(l.places[at], func(o *queuedOp) bool { return o == p })
		if len(l.places[at]) == 0 {
			delete(l.places, at)
		}
	}
	l.length.Add(-1)
	close(p.left)
}

// older gives a change that op, which came as the arrival-th, has to wait for, or nil.
func (l *orderQueue) older(vol volume.ID, op *volume.Op, arrival uint64) *queuedOp {
	if l.length.Load() == 0 {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range orderKeys(vol, op) {
		for _, p := range l.places[at] {
			if p.arrival < arrival && (!ofBytes(p.op) || !ofBytes(op) || op.Overlaps(p.op)) {
				return p
			}
		}
	}
	return nil
}

// ofBytes reports whether op changes a range of a file's bytes, and nothing else of it.
func ofBytes(op *volume.Op) bool { return op.Kind == volume.Write || op.Kind == volume.Deallocate }
