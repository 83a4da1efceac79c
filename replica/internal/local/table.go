package local

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// Replica is this node's member of a Raft group: of a volume's group, or of the cluster group.
type Replica struct {
	*group.Group
	Verify verify.Replica
	Pool   *pool.Pool // the cluster group is in the default one

	stopWatching func() bool // ends the watch for the pool's failure

	writesBack atomic.Bool   // a writeback of its files is running
	gcRunning  atomic.Bool   // garbage collection of snapshot space is running
	lastGC     time.Duration // when it last started; only CollectGarbage uses it

	changesChecksums atomic.Bool           // their kind is being changed
	convertedBytes   atomic.Uint64         // by the running change to CRCs
	conversionErr    atomic.Pointer[error] // why the last such change has failed
}

// Table holds the replicas that are open on this node. The zero value is an empty table. Only a
// Supervisor changes it.
type Table struct {
	mu     sync.RWMutex
	groups map[uint64]*Replica
	// ordered caches groups sorted by ID. It is replaced, and never modified.
	ordered []*Replica
}

// Get returns this node's member of a group, or nil if it has none in service.
func (t *Table) Get(id uint64) *Replica {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.groups[id]
}

// OfVolume returns this node's replica of a volume, or nil if it has none in service.
func (t *Table) OfVolume(id volume.ID) *Replica {
	if g := t.Get(uint64(id)); g != nil && g.Volume != nil {
		return g
	}
	return nil
}

// Leads reports whether this node is the group's leader.
func (t *Table) Leads(id uint64) bool {
	g := t.Get(id)
	return g != nil && g.Leads()
}

// List returns the open replicas, sorted by ID. It is called many times a second, so all callers
// share the slice and must not modify it.
func (t *Table) List() []*Replica {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.ordered
}

// In yields the open replicas of one pool, sorted by ID.
func (t *Table) In(p *pool.Pool) iter.Seq[*Replica] {
	return func(yield func(*Replica) bool) {
		for _, g := range t.List() {
			if g.Pool == p && !yield(g) {
				return
			}
		}
	}
}

func (t *Table) add(g *Replica) { t.change(func() { t.groups[g.ID] = g }) }

func (t *Table) remove(id uint64) { t.change(func() { delete(t.groups, id) }) }

func (t *Table) change(do func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.groups == nil {
		t.groups = map[uint64]*Replica{}
	}
	do()
	t.ordered = slices.SortedFunc(maps.Values(t.groups), func(a, b *Replica) int { return cmp.Compare(a.ID, b.ID) })
}
