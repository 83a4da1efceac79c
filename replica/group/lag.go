package group

import (
	"slices"
	"sync/atomic"
)

// A follower that is replicating normally always lacks the entries in flight. It counts as UpToDate
// if it has every entry that was committed lagTicks ago and lacks less than lagBytes of log.
// Without these limits, an admin who sees UpToDate could mistake a replica that is falling behind
// for one that could continue alone.
const (
	lagTicks = 5       // heartbeats
	lagBytes = 8 << 20 // of log
)

// commitHistory records this member's commit index at each of its last lagTicks heartbeats.
type commitHistory struct {
	last [lagTicks]uint64 // ring buffer; Raft loop owner only
	n    int              // number of indexes recorded; Raft loop owner only

	// past is the commit index of lagTicks ago. For that long after this member has started or
	// has become the leader, it is the commit index of that moment.
	past atomic.Uint64

	entered atomic.Pointer[promotedVoters]
}

// begin resets the history to the given commit index.
func (m *commitHistory) begin(commit uint64) {
	m.n = 0
	m.past.Store(commit)
}

func (m *commitHistory) note(commit uint64) {
	at := &m.last[m.n%lagTicks]
	if m.n >= lagTicks {
		m.past.Store(*at)
	}
	*at = commit
	m.n++
}

// promotedVoters lists the members that were promoted by the latest configuration change to add voters.
type promotedVoters struct {
	index uint64 // index of the configuration change
	ids   []uint64
}

// noteEntered records the members that became voters with the entry at index. before and after
// are the sets of voters. Raft loop owner only.
func (m *commitHistory) noteEntered(before, after map[uint64]struct{}, index uint64) {
	var ids []uint64
	for id := range after {
		if _, had := before[id]; !had {
			ids = append(ids, id)
		}
	}
	if len(ids) > 0 {
		m.entered.Store(&promotedVoters{index, ids})
	}
}

// isCommittedVoter reports whether a member is a voter and its promotion was committed long enough
// ago for the other members to know of it. Members act only on the configuration that they know to
// be committed. Until then, the new voter cannot take the place of another member.
func (m *commitHistory) isCommittedVoter(id uint64, learner bool) bool {
	e := m.entered.Load()
	return !learner && (e == nil || e.index <= m.past.Load() || !slices.Contains(e.ids, id))
}

// upToDate reports whether a follower that has synced its log up to match counts as UpToDate.
func (g *Group) upToDate(match, commit uint64) bool {
	if match >= commit {
		return true
	}
	return match >= g.marks.past.Load() && g.store.BytesAfter(match, lagBytes) < lagBytes
}

// applyLags reports whether this member has yet to apply entries that were committed lagTicks ago, as
// while it replays its log after a restart. It may be UpToDate, because its log has them. But as the
// leader it would serve nothing until it has applied them.
func (g *Group) applyLags() bool { return g.applied.get() < g.marks.past.Load() }
