package group

import (
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/tracker"
)

// Status is what a member knows of its group.
type Status struct {
	Leads   bool
	Term    uint64
	Commit  uint64              // index of the newest entry that is known to be committed
	Voters  []uint64            // by id; of both configurations while one follows another
	Keepers []uint64            // those of them that are no witnesses
	Joint   bool                // one configuration follows another
	Moving  bool                // the same, or somebody is about to get a vote
	Members map[uint64]Progress // as leader: who has a vote, or is about to get one

	voters quorum.JointConfig
}

// Progress is how far a member is, as the leader knows.
type Progress struct {
	Synced   uint64 // up to this index
	UpToDate bool   // it has a vote, and lacks nothing but what is on its way
	Silent   bool   // it has not answered lately
}

// Votes reports whether a member has a vote.
func (s *Status) Votes(id uint64) bool { return slices.Contains(s.Voters, id) }

// MajorityWithout reports whether the voters who are not lost are a majority.
func (s *Status) MajorityWithout(lost []uint64) bool {
	votes := map[uint64]bool{}
	for _, id := range s.Voters {
		votes[id] = !slices.Contains(lost, id)
	}
	return s.voters.VoteResult(votes) == quorum.VoteWon
}

// Status gives it; ok is false when the group has closed. It waits for the baton holder, who never waits.
func (g *Group) Status() (s Status, ok bool) {
	got := make(chan struct{})
	g.post(event{call: func() { s, ok = g.status(), true; close(got) }, closing: got})
	<-got
	return s, ok
}

func (g *Group) status() Status {
	st, now := g.raft.Status(), g.opt.Clock()
	v := st.Config.Voters
	s := Status{Leads: st.RaftState == raft.StateLeader, Term: st.GetTerm(), Commit: st.GetCommit(), voters: v,
		Voters: slices.Sorted(maps.Keys(v.IDs())), Joint: len(v[1]) > 0, Moving: len(v[1])+len(st.Config.Learners) > 0,
		Members: make(map[uint64]Progress, len(st.Progress))}
	for id, pr := range st.Progress {
		follows := pr.State == tracker.StateReplicate
		p := Progress{Synced: pr.Match, Silent: !pr.RecentActive && !follows,
			UpToDate: g.isCommittedVoter(id, pr.IsLearner) && g.standsBy(id, pr.Match, now)}
		if g.host.IsWitness(id) {
			p.Silent = !g.alive(id, now)
		} else {
			heard, ever := g.heard[id] // one that stands still keeps its connections, and lacks nothing while nobody writes
			p.Silent = p.Silent || id != g.self && ever && now-heard >= 2*g.election
			p.UpToDate = p.UpToDate && follows && g.upToDate(pr.Match, st.GetCommit())
		}
		s.Members[id] = p
	}
	s.Keepers = slices.DeleteFunc(slices.Clone(s.Voters), g.host.IsWitness)
	return s
}

// LagBytes is how much of the log follows an entry; 0 where the log does not reach back to it.
func (g *Group) LagBytes(index uint64) uint64 {
	if n := g.store.BytesAfter(index, math.MaxInt64); n < math.MaxInt64 {
		return uint64(n)
	}
	return 0
}

// raftStatus asks the baton holder; ok is false when the group has closed.
func (g *Group) raftStatus() (st raft.Status, ok bool) {
	got := make(chan struct{})
	g.post(event{call: func() { st, ok = g.raft.Status(), true; close(got) }, closing: got})
	<-got
	return st, ok
}
