package group

import (
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/disk"
	"trinas/replica/transport"
)

// Witness represents a node without data in all of its groups (witnessposition.go). It answers
// heartbeats and vote requests like any member, but never campaigns. It needs no configuration,
// because the sender of a request knows whether the response counts.
type Witness struct {
	WitnessConfig
	started time.Duration
	due     chan struct{} // signals that a save is needed (capacity 1)

	mu      sync.Mutex
	groups  map[uint64]*witnessGroup // by group
	failure error                    // error of the last save
	saving  time.Duration            // when the save in flight began; 0: there is none
	saves   [3]time.Duration         // durations of the last saves
}

// WitnessConfig holds the parameters of OpenWitness.
type WitnessConfig struct {
	Self    uint64
	Options Options
	Net     Network
	Disk    disk.FS // contains VotesFile

	Loss     func(group uint64) uint64 // like Host.Loss, for one group
	Regained func(group uint64)
	Reaches  func() NodeSet // the nodes that recently answered over a good link (split.go)
}

// witnessGroup is a witness's state in one group.
type witnessGroup struct {
	now, saved ballot
	answer     *raftpb.Message // the response that grants now.Vote, held until now is saved

	lease leaseKeeper
	// leaderAliveUntil is the time until which the witness considers the leader alive. It keeps a single node
	// that cannot hear the leader from deposing it.
	leaderAliveUntil time.Duration
	held             *raftpb.Message // a vote request that waits for loyal and the promise to expire

	stateLoss stateLoss
	regained  uint64 // ID of the last state loss from which it has recovered
}

// OpenWitness loads a witness's saved ballots. The witness cannot grant votes or confirm new
// witness positions unless Run is running.
func OpenWitness(c WitnessConfig) (*Witness, error) {
	ballots, err := readVotes(c.Disk)
	if err != nil {
		return nil, err
	}
	w := &Witness{WitnessConfig: c, started: c.Options.Clock(), due: make(chan struct{}, 1), groups: map[uint64]*witnessGroup{}}
	for id, b := range ballots {
		s := w.ensureGroup(id)
		s.now, s.saved = b, b
	}
	return w, nil
}

// ensureGroup returns the state for a group and creates it if necessary. It also updates the state with
// any loss that the node has detected. The caller holds mu.
func (w *Witness) ensureGroup(group uint64) *witnessGroup {
	s := w.groups[group]
	if s == nil {
		// Honour any promise that was made before the restart.
		s = &witnessGroup{lease: leaseKeeper{lease: w.Options.Lease, promiseUntil: w.started + w.Options.Lease}}
		w.groups[group] = s
	}
	if loss := w.Loss(group); loss != s.stateLoss.loss && (loss == 0 || loss != s.regained) {
		s.stateLoss = stateLoss{loss: loss}
	}
	return s
}

// Deliver processes messages that a node has sent to the witness. They may be for any groups.
func (w *Witness) Deliver(from uint64, ms []transport.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.Options.Clock()
	var out []transport.Message
	for _, m := range ms {
		s := w.ensureGroup(m.Group)
		if m.Raft.GetFrom() != from || m.Raft.GetTo() != w.Self || s.stateLoss.mustDrop(m.Raft) {
			continue
		}
		switch m.Raft.GetType() {
		case raftpb.MsgHeartbeat:
			out = append(out, w.follow(s, m, now))
		case raftpb.MsgVote, raftpb.MsgPreVote:
			s.held = m.Raft
			w.hearHeld(m.Group)
		}
	}
	if len(out) > 0 {
		w.Net.Send(from, out)
	}
}

// follow processes a heartbeat and returns the response. A heartbeat of an earlier term changes
// nothing, and the response makes its sender step down.
func (w *Witness) follow(s *witnessGroup, m transport.Message, now time.Duration) transport.Message {
	primary, term := m.Raft.GetFrom(), m.Raft.GetTerm()
	if term < s.now.Term {
		// Omit the context: it might also match a ReadIndex request of the current term.
		return w.beatAnswer(m.Group, s, primary, nil)
	}
	s.lease.promise(primary, term, m.Round, now)
	s.leaderAliveUntil, s.held = now+w.Options.Election-2*w.Options.Heartbeat, nil
	// This term has a leader, so no other node may get the vote.
	next := ballot{Term: term, Vote: primary, Mark: s.now.Mark}
	if mark := witnessPositionIn(m.Raft); mark.newer(next.Mark) {
		next.Mark = mark
	}
	if next != s.now {
		s.now, s.answer = next, nil
		w.saveSoon()
	}
	return w.beatAnswer(m.Group, s, primary, m.Raft.GetContext())
}

func (w *Witness) beatAnswer(group uint64, s *witnessGroup, to uint64, context []byte) transport.Message {
	m := w.message(raftpb.MsgHeartbeatResp, to, s.now.Term)
	m.Context = context
	putReachedNodes(m, w.Reaches())
	if s.saved.Mark.Term == s.now.Term {
		putDurablePosition(m, s.saved.Mark.Number)
	}
	return transport.Message{Group: group, Raft: m, Round: s.lease.echo(to, s.now.Term)}
}

func (w *Witness) message(kind raftpb.MessageType, to, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: kind.Enum(), From: new(w.Self), To: new(to), Term: new(term)}
}

// hearHeld answers the held vote request, either now or as soon as that is allowed. The caller
// holds mu.
func (w *Witness) hearHeld(group uint64) {
	s := w.ensureGroup(group)
	m := s.held
	if m == nil || s.stateLoss.mustDrop(m) {
		return
	}
	wait := max(s.lease.promiseUntil, s.leaderAliveUntil) - w.Options.Clock()
	if wait <= 0 || !s.lease.challengesLeader(m) {
		s.held = nil
		w.vote(group, s, m)
		return
	}
	time.AfterFunc(wait+time.Millisecond, func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		if s.held == m {
			w.hearHeld(group)
		}
	})
}

// vote answers a vote or pre-vote request (Raft thesis §3.4, §3.6.1, §9.6). A granted vote is sent
// only once it is durable.
func (w *Witness) vote(group uint64, s *witnessGroup, m *raftpb.Message) {
	from, term := m.GetFrom(), m.GetTerm()
	free := term > s.now.Term || term == s.now.Term && s.now.Vote == from
	answer := w.message(raftpb.MsgVoteResp, from, term)
	if m.GetType() == raftpb.MsgPreVote {
		answer.Type = raftpb.MsgPreVoteResp.Enum()
		putClosedPosition(answer, s.now.Mark)
	}
	switch {
	case !free || !s.now.Mark.admits(from, m.GetLogTerm(), m.GetIndex()):
		answer.Term, answer.Reject = new(s.now.Term), new(true)
	case m.GetType() == raftpb.MsgVote:
		putReachedNodes(answer, w.Reaches())
		s.now.Term, s.now.Vote, s.answer = term, from, answer
		w.saveSoon()
		return
	}
	w.Net.Send(from, []transport.Message{{Group: group, Raft: answer}})
}

// PeerGone tells the witness that a node's process has probably exited. The witness stops
// considering that node a live leader, but still keeps its lease promises to it.
func (w *Witness) PeerGone(node uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, s := range w.groups {
		if s.lease.promiseLeader == node {
			s.leaderAliveUntil = 0
			w.hearHeld(id)
		}
	}
}

// MayHear is the witness's equivalent of Group.SetRejoinTerm.
func (w *Witness) MayHear(group, term uint64, needed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ensureGroup(group).stateLoss.setRejoinTerm(term, needed)
}

// Leader returns the node that has led a group within the last election timeout, or 0.
func (w *Witness) Leader(group uint64) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.groups[group]; s != nil && w.Options.Clock() < s.leaderAliveUntil {
		return s.lease.promiseLeader
	}
	return 0
}

// Marks returns the witness position of each group.
func (w *Witness) Marks() map[uint64]WitnessPosition {
	w.mu.Lock()
	defer w.mu.Unlock()
	marks := map[uint64]WitnessPosition{}
	for id, s := range w.groups {
		marks[id] = s.now.Mark
	}
	return marks
}

// Forget drops the state of groups that no longer exist. The state of a group that the witness has
// merely left is kept, because the witness may rejoin it.
func (w *Witness) Forget(gone func(group uint64) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, s := range w.groups {
		if gone(id) {
			s.held = nil
			delete(w.groups, id)
			w.saveSoon()
		}
	}
}
