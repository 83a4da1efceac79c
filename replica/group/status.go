package group

import (
	"maps"
	"math"
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/internal/lead"
	"trinas/replica/internal/quorum"
)

// Status is the state of a group as seen by one member.
type Status struct {
	Leads    bool
	Term     uint64
	Commit   uint64              // index of the newest entry that is known to be committed
	Voters   []uint64            // sorted by ID; includes both halves of a joint configuration
	Keepers  []uint64            // the voters that are not witnesses
	Joint    bool                // the configuration is joint
	Moving   bool                // the configuration is joint, or has a learner
	Members  map[uint64]Progress // as leader: all voters and learners
	Handover lead.Handover       // as leader: why it leads
	// As leader: the members for whose volume's disk, and for whose log or link, writes are being slowed down, or 0.
	SlowDisk, SlowLog uint64

	voters quorum.Voters
}

// Progress is a member's replication progress as seen by the leader.
type Progress struct {
	Synced   uint64 // the member has synced its log up to this index
	UpToDate bool   // it is a voter and lacks only the entries in flight
	Silent   bool   // it has not responded recently
	Stalled  bool   // its volume's disk gives no answer, so it applies nothing
	Lag      Lag    // its Bytes may be too large by a second's worth of writes; see LagBytes
}

// Votes reports whether a member is a voter.
func (s *Status) Votes(id uint64) bool { return slices.Contains(s.Voters, id) }

// MajorityWithout reports whether the voters that are not in lost form a majority.
func (s *Status) MajorityWithout(lost []uint64) bool {
	return s.voters.HasMajority(slices.DeleteFunc(s.voters.All(), func(id uint64) bool { return slices.Contains(lost, id) }))
}

// Voters returns the configuration that this member has applied. It is empty for an unconfigured
// member. Unlike Status, it does not wait for the Raft loop. The caller must not modify the result.
func (g *Group) Voters() quorum.Voters {
	if v := g.voters.Load(); v != nil {
		return *v
	}
	return quorum.Voters{}
}

// publishVoters updates the result of Voters. Raft loop owner only.
func (g *Group) publishVoters() { g.voters.Store(new(votersOf(g.raft.Status()))) }

func votersOf(st raft.Status) quorum.Voters {
	return quorum.Voters{Incoming: st.Config.Voters[0].Slice(), Outgoing: st.Config.Voters[1].Slice()}
}

// Status returns the group's status; ok is false if the group is closed. It waits for the owner of
// the Raft loop, which blocks only if it reads old entries from a disk that stalls.
func (g *Group) Status() (s Status, ok bool) {
	got := make(chan struct{})
	g.post(event{call: func() { s, ok = g.status(), true; close(got) }, closing: got})
	<-got
	return s, ok
}

func (g *Group) status() Status {
	st, now := g.raft.Status(), g.opt.Clock()
	v := st.Config.Voters
	s := Status{Leads: st.RaftState == raft.StateLeader, Term: st.GetTerm(), Commit: st.GetCommit(), voters: votersOf(st),
		Voters: slices.Sorted(maps.Keys(v.IDs())), Joint: len(v[1]) > 0, Moving: len(v[1])+len(st.Config.Learners) > 0,
		Members: make(map[uint64]Progress, len(st.Progress))}
	for id, pr := range st.Progress {
		follows := pr.State == tracker.StateReplicate
		p := Progress{Synced: pr.Match, Silent: !pr.RecentActive && !follows, Lag: g.appended.lag(pr.Match, g.logNow(now)),
			UpToDate: g.marks.isCommittedVoter(id, pr.IsLearner) && g.witnessTracker.readyForFailover(id, pr.Match, now)}
		if g.host.IsWitness(id) {
			p.Silent = !g.alive(id, now)
		} else {
			// Check the heartbeats too: a frozen member keeps its connections, and does not lag
			// while there are no writes.
			m := g.members.get(id)
			p.Stalled = id != g.self && m.leadership.diskStalled
			p.Silent = p.Silent || id != g.self && m.everHeard && now-m.heardAt >= 2*g.election
			p.UpToDate = p.UpToDate && follows && g.upToDate(pr.Match, st.GetCommit())
		}
		s.Members[id] = p
	}
	view := g.view.Load()
	if s.Handover = view.handover; view.chosen.Load() {
		s.Handover = lead.Handover{Reason: lead.Chosen}
	}
	s.SlowDisk, s.SlowLog = g.pacer.slowDisk.Node(), g.pacer.slowLog.Node()
	s.Keepers = slices.DeleteFunc(slices.Clone(s.Voters), g.host.IsWitness)
	return s
}

// LagBytes returns the size of the log after index, or 0 if the log no longer reaches back to it.
func (g *Group) LagBytes(index uint64) uint64 {
	if n := g.store.BytesAfter(index, math.MaxInt64); n < math.MaxInt64 {
		return uint64(n)
	}
	return 0
}

// raftStatus fetches Raft's status through the Raft loop; ok is false if the group is closed.
func (g *Group) raftStatus() (st raft.Status, ok bool) {
	got := make(chan struct{})
	g.post(event{call: func() { st, ok = g.raft.Status(), true; close(got) }, closing: got})
	<-got
	return st, ok
}
