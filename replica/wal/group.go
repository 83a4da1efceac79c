package wal

import (
	"fmt"
	"slices"
	"sort"
	"sync"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
)

// Group is one Raft group's part of the log. It implements the log methods of raft.Storage:
// Entries, Term, FirstIndex and LastIndex. They expose only durable entries. It is safe for
// concurrent use.
type Group struct {
	log *Log
	id  uint64

	next next // owned by the writer

	mu       sync.Mutex // guards the fields below; never held across I/O
	hard     hardState
	unsaved  uint64 // how far hard.commit is ahead of the durable commit index
	base     uint64 // entries up to here are no longer needed; FirstIndex-1
	baseTerm uint64
	// refs locates the entries [first, last] that are in the log.
	//
	// Invariant: first-1 <= base <= last. The entries from first to base are kept until a state
	// record has made the base durable, because a restart needs them until then. During the replay
	// in Open, first-1 may be above base if older segments have been freed.
	first  uint64
	refs   []ref
	cached []*raftpb.Entry // the entries of the last len(cached) refs
	bytes  int64           // logBytes of entries above base
}

// next is the state that a group will have once all staged records are durable. Only the writer
// uses it.
type next struct {
	hard           hardState
	reset          bool // a Reset to base and baseTerm is not durable yet
	base, baseTerm uint64
	last           uint64
	leastCommit    uint64 // the minimum commit index, set by SaveCommit, which may overtake appends
	dirty          bool   // the next frame must hold a state record
	removed        bool   // the group is removed, and accepts no further records
	err            error  // set after an invalid use of the group, which then refuses appends

	// saved is the durable base, and savedTerm is its term. A new segment's first frame repeats
	// this base instead of the current one. Compact may have advanced the current base while the
	// next frame, already staged with an older base, waits for that segment. The base must never
	// decrease in the log.
	saved, savedTerm uint64
}

func newGroup(l *Log, id uint64) *Group { return &Group{log: l, id: id, first: 1} }

// ID returns the group's ID.
func (g *Group) ID() uint64 { return g.id }

func (g *Group) last() uint64 { return g.first - 1 + uint64(len(g.refs)) }

// HardState returns the hard state, or nil if none was ever stored.
func (g *Group) HardState() *raftpb.HardState {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hard == (hardState{}) {
		return nil
	}
	return &raftpb.HardState{
		Term: new(g.hard.term), Vote: new(g.hard.vote), Commit: new(g.hard.commit),
	}
}

// FirstIndex returns the index of the first entry that Entries can return, which is the base plus
// one.
func (g *Group) FirstIndex() (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.base + 1, nil
}

// LastIndex returns the index of the last durable entry, or the base if there is no entry.
func (g *Group) LastIndex() (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.last(), nil
}

// Term returns the term of entry i. It returns raft.ErrCompacted if i is below the base, and
// raft.ErrUnavailable if i is above LastIndex.
func (g *Group) Term(i uint64) (uint64, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case i < g.base:
		return 0, raft.ErrCompacted
	case i == g.base:
		return g.baseTerm, nil
	case i > g.last():
		return 0, raft.ErrUnavailable
	}
	return g.refs[i-g.first].term, nil
}

// Bytes returns how many bytes of the log the group needs.
func (g *Group) Bytes() int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.bytes
}

// BytesAfter returns the log space that the entries after index take, but at most limit. It returns
// limit if some of them have been compacted.
func (g *Group) BytesAfter(index uint64, limit int64) (n int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if index < g.base {
		return limit
	}
	for i := index + 1; i <= g.last() && n < limit; i++ {
		n += g.refs[i-g.first].logBytes()
	}
	return min(n, limit)
}

// LastOutside returns the index of the group's last entry that is not within the newest keepBytes of
// the log, counted in whole segments. The segment that is being written is always kept. The result
// is below FirstIndex if there is no such entry.
func (g *Group) LastOutside(keepBytes int64) uint64 {
	kept := g.log.oldestWithin(keepBytes)
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.first - 1 + uint64(sort.Search(len(g.refs), func(i int) bool { return g.refs[i].segment >= kept }))
}

// Compact declares that the entries up to index, at most LastIndex, are no longer needed.
// FirstIndex becomes index+1 immediately, and Term(index) stays available. Segments that no group
// needs are freed in the background.
func (g *Group) Compact(index uint64) {
	g.mu.Lock()
	index = min(index, g.last())
	if index <= g.base {
		g.mu.Unlock()
		return
	}
	g.setBase(index, g.refs[index-g.first].term)
	g.mu.Unlock()
	g.log.enqueue(item{op: opCompact, group: g})
}

// Reset discards all of the group's entries, and sets its base to (index, term). It is used for a
// new volume or an installed snapshot. The hard state is kept, but its commit index is raised to
// index. Reset is queued like an append. done may be nil, and is called like Append.Done once the
// reset is durable.
func (g *Group) Reset(index, term uint64, done func(error)) {
	g.log.enqueue(item{op: opReset, group: g, index: index, term: term, done: done})
}

// Remove deletes the group and all its entries. Nothing may be appended to it afterwards. Remove is
// queued like an append. done may be nil, and is called like Append.Done. From then on, Log.Group
// returns a new group for the same ID.
func (g *Group) Remove(done func(error)) { g.log.enqueue(item{op: opRemove, group: g, done: done}) }

// setBase moves the base up; g.mu is held and index is at most last.
func (g *Group) setBase(index, term uint64) {
	from := max(g.base+1, g.first)
	for i := from; i <= index; i++ {
		g.bytes -= g.refs[i-g.first].logBytes()
	}
	g.base, g.baseTerm = index, term
	if keep := g.last() - index; uint64(len(g.cached)) > keep {
		g.uncache(len(g.cached) - int(keep))
	}
}

// put adds an entry at index, and discards any entries from that index on. index is at most last+1.
// An entry at or below the base is ignored.
func (g *Group) put(index uint64, r ref, e *raftpb.Entry) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if index <= g.base {
		return // compacted meanwhile
	}
	g.cut(index)
	g.refs = append(g.refs, r)
	g.bytes += r.logBytes()
	if e != nil {
		g.cached = append(g.cached, e)
		g.log.cached.Add(cacheCost(e))
	}
}

// cut drops the entries from index on; g.mu is held.
func (g *Group) cut(index uint64) {
	if index < g.first {
		g.first, g.refs, g.bytes = index, nil, 0
		return
	}
	keep := int(index - g.first)
	for _, r := range g.refs[keep:] {
		g.bytes -= r.logBytes()
	}
	freed := int64(0)
	for n := len(g.refs) - keep; n > 0 && len(g.cached) > 0; n-- {
		end := len(g.cached) - 1
		freed += cacheCost(g.cached[end])
		g.cached[end] = nil
		g.cached = g.cached[:end]
	}
	g.refs = g.refs[:keep]
	g.log.cached.Add(-freed)
}

// settle applies a state record that has become durable. It sets the hard state, and drops the refs
// up to base. It reports whether it dropped any.
func (g *Group) settle(hard hardState, base uint64) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.hard, g.unsaved = hard, 0
	if base < g.first {
		return false
	}
	n := int(base - g.first + 1)
	g.first = base + 1
	if n > len(g.refs)/2 {
		g.refs = slices.Clone(g.refs[n:]) // frees the old array
	} else {
		g.refs = g.refs[n:]
	}
	return true
}

// reset empties the group.
func (g *Group) reset(index, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.uncache(len(g.cached))
	g.refs, g.cached, g.bytes = nil, nil, 0
	g.base, g.baseTerm, g.first = index, term, index+1
}

// oldest returns the oldest segment that holds an entry of the group, or false if there is none. If
// needed is true, it ignores compacted entries that are kept only until the base is durable.
func (g *Group) oldest(needed bool) (uint32, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	skip := 0
	if needed && g.base >= g.first {
		skip = int(g.base - g.first + 1)
	}
	if skip >= len(g.refs) {
		return 0, false
	}
	return g.refs[skip].segment, true // later entries are never in an older segment
}

// pick selects the entries of [lo, hi), up to maxSize bytes but at least one. cached has one
// element for each of them. Its first len(refs) elements are nil, and must be read from the disk
// through refs. The rest come from the cache.
func (g *Group) pick(lo, hi, maxSize uint64) (refs []ref, cached []*raftpb.Entry, err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case lo <= g.base:
		return nil, nil, raft.ErrCompacted
	case hi > g.last()+1:
		return nil, nil, raft.ErrUnavailable
	case lo >= hi:
		return nil, nil, nil
	}
	end, size := lo, uint64(0)
	for ; end < hi; end++ {
		size += g.refs[end-g.first].protoBytes(end)
		if size > maxSize && end > lo {
			break
		}
	}
	firstCached := g.last() + 1 - uint64(len(g.cached))
	split := min(max(lo, firstCached), end)
	if lo < split {
		refs = slices.Clone(g.refs[lo-g.first : split-g.first])
	}
	if split < end {
		cached = g.cached[split-firstCached : end-firstCached]
	}
	out := make([]*raftpb.Entry, int(end-lo))
	copy(out[split-lo:], cached)
	return refs, out, nil
}

// Entries returns the entries of [lo, hi), up to maxSize bytes by proto.Size but at least one. The
// caller must not modify them. The error is raft.ErrCompacted or raft.ErrUnavailable for a range
// outside the log. Any other error is an I/O error or a checksum mismatch.
func (g *Group) Entries(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	// During the read, the entries may be truncated or compacted, and their segment recycled.
	const tries = 3
	for try := 1; ; try++ {
		refs, out, err := g.pick(lo, hi, maxSize)
		if err != nil {
			return nil, err
		}
		if err = g.log.read(lo, refs, out); err == nil {
			return out, nil
		}
		if try == tries || !g.changed(lo, refs) {
			g.log.metDamage.Store(true)
			return nil, fmt.Errorf("read entries from %d of group %d: %w", lo, g.id, err)
		}
	}
}

// Outlines is like Entries, but never reads from the disk. Entries that are not cached have no
// data.
func (g *Group) Outlines(lo, hi, maxSize uint64) ([]*raftpb.Entry, error) {
	refs, out, err := g.pick(lo, hi, maxSize)
	for i, r := range refs {
		out[i] = entryOf(lo+uint64(i), r, nil)
	}
	return out, err
}

// changed reports whether the group's refs from index lo on now differ from refs.
func (g *Group) changed(lo uint64, refs []ref) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	end := lo + uint64(len(refs))
	return lo <= g.base || end > g.last()+1 || !slices.Equal(g.refs[lo-g.first:end-g.first], refs)
}
