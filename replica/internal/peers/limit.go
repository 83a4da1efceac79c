package peers

import (
	"sync"

	"trinas/replica/internal/status"
)

// This file lets a node pose as an older release before it is downgraded. The other nodes then stop
// proposing operations that the older release could not apply, also while this node is down.

// fetchesToKnow is the number of reports after which a node is taken to know of a limit. One answer may
// arrive too late to be stored, and an operation that was admitted before it may still be in flight.
const fetchesToKnow = 2

// opsLimit limits the operations that this node announces.
type opsLimit struct {
	features status.Report // never modified

	mu      sync.Mutex
	fetches map[uint64]int // by node: the reports that it has fetched during the limit
}

// LimitOps makes this node announce no operations above a version, and XXH3 checksums only if xxh3 is set,
// until EndLimit or its next start. A stricter limit stays. It reports whether a new limit has begun.
func (t *Table) LimitOps(version int, xxh3 bool) (begun bool) {
	l := &opsLimit{fetches: map[uint64]int{}}
	AnnounceFeatures(&l.features)
	l.features.Ops, l.features.XXH3 = version, xxh3
	for {
		old := t.limit.Load()
		if old != nil && old.features.Ops <= version && (xxh3 || !old.features.XXH3) {
			return false
		}
		if t.limit.CompareAndSwap(old, l) {
			return true
		}
	}
}

// EndLimit undoes LimitOps.
func (t *Table) EndLimit() { t.limit.Store(nil) }

// ApplyLimit limits the features in the report that another node is fetching.
func (t *Table) ApplyLimit(r *status.Report, to uint64) {
	l := t.limit.Load()
	if l == nil {
		return
	}
	r.Ops, r.XXH3 = l.features.Ops, l.features.XXH3
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fetches[to]++
}

// UnawareOfLimit returns the connected data nodes that may not know of the limit yet. Every agent fetches
// the reports at least every 5 s.
func (t *Table) UnawareOfLimit() (nodes []uint64) {
	l := t.limit.Load()
	if l == nil {
		return nil
	}
	for _, id := range t.IDs() {
		l.mu.Lock()
		knows := l.fetches[id] >= fetchesToKnow
		l.mu.Unlock()
		if !knows && !t.IsWitness(id) && t.Net.Connected(id) {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

// Supports reports whether this node itself announces a feature.
func (t *Table) Supports(f Feature) bool {
	l := t.limit.Load()
	return l == nil || features[f].inReport(t.Self, &l.features)
}
