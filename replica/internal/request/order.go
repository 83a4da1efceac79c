// Package request keeps track of the clients' requests that wait on this node: their order, the files
// that they wait for, and how long they have waited.
//
// It must never execute a request, or block on anything that a request may be waiting for. Floor 3.
package request

import (
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/volume"
)

// Order keeps mutations that wait for a primary in order with later mutations. A client may
// have abandoned a request that still waits here: it has retried over another connection or under
// another identity, received a reply, and continued. If the old request ran after the client's
// later ones, it would undo them. A mutation therefore does not start while an older mutation of
// the same bytes or the same name is waiting.
type Order struct {
	arrivals atomic.Uint64 // counts all mutations, waiting or not
	length   atomic.Int64  // number of waiting mutations; if 0, Older skips the lookup

	mu    sync.Mutex
	byKey map[orderKey][]*Queued
}

// Arrive returns the sequence number of a new mutation.
func (l *Order) Arrive() uint64 { return l.arrivals.Add(1) }

// orderKey identifies an item whose mutations must stay in order: a file's content and attributes,
// or a name in a directory.
type orderKey struct {
	vol  volume.ID
	file volume.FileID
	name string // "": the file itself
}

// Queued is a waiting mutation.
type Queued struct {
	arrival uint64
	op      *volume.Op
	Left    chan struct{} // closed when it stops waiting, whatever the outcome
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

// Enter records a mutation as waiting. arrival is its sequence number from Arrive.
func (l *Order) Enter(vol volume.ID, op *volume.Op, arrival uint64) *Queued {
	p := &Queued{arrival: arrival, op: op, Left: make(chan struct{})}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byKey == nil {
		l.byKey = map[orderKey][]*Queued{}
	}
	for _, at := range orderKeys(vol, op) {
		l.byKey[at] = append(l.byKey[at], p)
	}
	l.length.Add(1)
	return p
}

// Leave undoes Enter, and wakes the mutations that wait for p.
func (l *Order) Leave(vol volume.ID, p *Queued) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range orderKeys(vol, p.op) {
		l.byKey[at] = slices.DeleteFunc(l.byKey[at], func(o *Queued) bool { return o == p })
		if len(l.byKey[at]) == 0 {
			delete(l.byKey, at)
		}
	}
	l.length.Add(-1)
	close(p.Left)
}

// Older returns an earlier waiting mutation that op must wait for, or nil. arrival is the sequence
// number of op.
func (l *Order) Older(vol volume.ID, op *volume.Op, arrival uint64) *Queued {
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
