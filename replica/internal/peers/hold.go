package peers

import (
	"sync"

	"trinas/replica/internal/status"
)

// This file lets a node pose as an older release before it is downgraded. The other nodes then stop
// proposing operations that the older release could not apply, also while this node is down.

// fetchesToKnow is the number of reports after which a node is taken to know of a hold. One answer may
// arrive too late to be stored, and an operation that was admitted before it may still be in flight.
const fetchesToKnow = 2

// hold is a limit on the operations that this node announces.
type hold struct {
	features status.Report // never modified

	mu      sync.Mutex
	fetches map[uint64]int // by node: the reports that it has fetched during the hold
}

// HoldOps makes this node announce no operations above a version, and XXH3 checksums only if xxh3 is set,
// until EndHold or its next start. A stricter hold stays. It reports whether a new hold has begun.
func (t *Table) HoldOps(version int, xxh3 bool) (begun bool) {
	h := &hold{fetches: map[uint64]int{}}
	AnnounceFeatures(&h.features)
	h.features.Ops, h.features.XXH3 = version, xxh3
	for {
		old := t.hold.Load()
		if old != nil && old.features.Ops <= version && (xxh3 || !old.features.XXH3) {
			return false
		}
		if t.hold.CompareAndSwap(old, h) {
			return true
		}
	}
}

// EndHold undoes HoldOps.
func (t *Table) EndHold() { t.hold.Store(nil) }

// ApplyHold limits the features in the report that another node is fetching.
func (t *Table) ApplyHold(r *status.Report, to uint64) {
	h := t.hold.Load()
	if h == nil {
		return
	}
	r.Ops, r.XXH3 = h.features.Ops, h.features.XXH3
	h.mu.Lock()
	defer h.mu.Unlock()
	h.fetches[to]++
}

// UnawareOfHold returns the connected data nodes that may not know of the hold yet. Every agent fetches
// the reports at least every 5 s.
func (t *Table) UnawareOfHold() (nodes []uint64) {
	h := t.hold.Load()
	if h == nil {
		return nil
	}
	for _, id := range t.IDs() {
		h.mu.Lock()
		knows := h.fetches[id] >= fetchesToKnow
		h.mu.Unlock()
		if !knows && !t.IsWitness(id) && t.Net.Connected(id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// Supports reports whether this node itself announces a feature.
func (t *Table) Supports(f Feature) bool {
	h := t.hold.Load()
	return h == nil || features[f].inReport(t.Self, &h.features)
}
