package group

import (
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"trinas/replica/disk"
	"trinas/replica/transport"
)

// Witness is the part of a node without data in all groups (witnessposition.go). It answers heartbeats and requests for votes as a member would, and
// never stands. It needs no configuration: who asks knows whether the answer counts.
type Witness struct {
	WitnessConfig
	started time.Duration
	due     chan struct{} // something is to be saved (1 buffered)

	mu      sync.Mutex
	seats   map[uint64]*seat // by group
	failure error            // of the last save
	saving  time.Duration    // when the save in flight began; 0: there is none
	saves   [3]time.Duration // how long the last ones took
}

// WitnessConfig is what a witness is opened with.
type WitnessConfig struct {
	Self    uint64
	Options Options
	Net     Network
	Disk    disk.FS // has VotesFile

	Loss     func(group uint64) uint64 // as of Host
	Regained func(group uint64)
	Reaches  func() NodeSet // the nodes that have just answered over a good link (split.go)
}

// seat is a witness's part in one group.
type seat struct {
	now, saved ballot
	answer     *raftpb.Message // the vote of now, until that is saved

	lease leaseKeeper
	loyal time.Duration   // until when its primary counts as there, by the clock: one node that does not hear it deposes nobody
	held  *raftpb.Message // a request for a vote that waits for that

	amnesia  amnesia
	regained uint64 // the last loss that is over
}

// OpenWitness reads what a witness has answered for. Run has to run for it to answer for more.
func OpenWitness(c WitnessConfig) (*Witness, error) {
	ballots, err := readVotes(c.Disk)
	if err != nil {
		return nil, err
	}
	w := &Witness{WitnessConfig: c, started: c.Options.Clock(), due: make(chan struct{}, 1), seats: map[uint64]*seat{}}
	for id, b := range ballots {
		s := w.seat(id)
		s.now, s.saved = b, b
	}
	return w, nil
}

// seat gives a group's, as far as the node knows what it has forgotten. mu is held.
func (w *Witness) seat(group uint64) *seat {
	s := w.seats[group]
	if s == nil {
		s = &seat{lease: leaseKeeper{lease: w.Options.Lease, promiseUntil: w.started + w.Options.Lease}} // of the run before
		w.seats[group] = s
	}
	if loss := w.Loss(group); loss != s.amnesia.loss && (loss == 0 || loss != s.regained) {
		s.amnesia = amnesia{loss: loss}
	}
	return s
}

// Deliver gives the witness what a node has sent it, for any groups.
func (w *Witness) Deliver(from uint64, ms []transport.Message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := w.Options.Clock()
	var out []transport.Message
	for _, m := range ms {
		s := w.seat(m.Group)
		if m.Raft.GetFrom() != from || m.Raft.GetTo() != w.Self || s.amnesia.deaf(m.Raft) {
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

// follow answers a heartbeat. One of an earlier term changes nothing, and its answer deposes who has sent it.
func (w *Witness) follow(s *seat, m transport.Message, now time.Duration) transport.Message {
	primary, term := m.Raft.GetFrom(), m.Raft.GetTerm()
	if term < s.now.Term {
		return w.beatAnswer(m.Group, s, primary, nil) // without the context: that may name a read of the present term too
	}
	s.lease.promise(primary, term, m.Round, now)
	s.loyal, s.held = now+w.Options.Election-2*w.Options.Heartbeat, nil
	next := ballot{Term: term, Vote: primary, Mark: s.now.Mark} // the term has its primary: nobody else gets a vote
	if mark := markIn(m.Raft); mark.newer(next.Mark) {
		next.Mark = mark
	}
	if next != s.now {
		s.now, s.answer = next, nil
		w.saveSoon()
	}
	return w.beatAnswer(m.Group, s, primary, m.Raft.GetContext())
}

func (w *Witness) beatAnswer(group uint64, s *seat, to uint64, context []byte) transport.Message {
	m := w.message(raftpb.MsgHeartbeatResp, to, s.now.Term)
	m.Context, m.RejectHint = context, proto.Uint64(uint64(w.Reaches()))
	if s.saved.Mark.Term == s.now.Term {
		m.LogTerm = proto.Uint64(s.saved.Mark.Number)
	}
	return transport.Message{Group: group, Raft: m, Round: s.lease.echo(to, s.now.Term)}
}

func (w *Witness) message(kind raftpb.MessageType, to, term uint64) *raftpb.Message {
	return &raftpb.Message{Type: kind.Enum(), From: proto.Uint64(w.Self), To: proto.Uint64(to), Term: proto.Uint64(term)}
}

// hearHeld answers the request for a vote that waits, as soon as it may. mu is held.
func (w *Witness) hearHeld(group uint64) {
	s := w.seat(group)
	m := s.held
	if m == nil || s.amnesia.deaf(m) {
		return
	}
	wait := max(s.lease.promiseUntil, s.loyal) - w.Options.Clock()
	if wait <= 0 || !s.lease.against(m) {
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

// vote answers a request (Raft thesis §3.4, §3.6.1, §9.6). A vote that is given leaves once it is durable.
func (w *Witness) vote(group uint64, s *seat, m *raftpb.Message) {
	from, term := m.GetFrom(), m.GetTerm()
	free := term > s.now.Term || term == s.now.Term && s.now.Vote == from
	answer := w.message(raftpb.MsgVoteResp, from, term)
	if m.GetType() == raftpb.MsgPreVote {
		answer.Type = raftpb.MsgPreVoteResp.Enum()
	}
	switch {
	case !free || !s.now.Mark.admits(from, m.GetLogTerm(), m.GetIndex()):
		answer.Term, answer.Reject = proto.Uint64(s.now.Term), proto.Bool(true)
	case m.GetType() == raftpb.MsgVote:
		answer.RejectHint = proto.Uint64(uint64(w.Reaches()))
		s.now.Term, s.now.Vote, s.answer = term, from, answer
		w.saveSoon()
		return
	}
	w.Net.Send(from, []transport.Message{{Group: group, Raft: answer}})
}

// PeerGone is told that a node's process has probably ended: only promises are kept to it.
func (w *Witness) PeerGone(node uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, s := range w.seats {
		if s.lease.promiseLeader == node {
			s.loyal = 0
			w.hearHeld(id)
		}
	}
}

// SetRejoinTerm is Group.SetRejoinTerm.
func (w *Witness) MayHear(group, term uint64, needed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.seat(group).amnesia.mayHear(term, needed)
}

// Leader is who has led a group within the last election time-out; 0: nobody.
func (w *Witness) Leader(group uint64) uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if s := w.seats[group]; s != nil && w.Options.Clock() < s.loyal {
		return s.lease.promiseLeader
	}
	return 0
}

// Marks are those of all groups.
func (w *Witness) Marks() map[uint64]WitnessPosition {
	w.mu.Lock()
	defer w.mu.Unlock()
	marks := map[uint64]WitnessPosition{}
	for id, s := range w.seats {
		marks[id] = s.now.Mark
	}
	return marks
}

// Forget drops groups that are no more. One that the witness merely has left stays: it may come back there.
func (w *Witness) Forget(gone func(group uint64) bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id, s := range w.seats {
		if gone(id) {
			s.held = nil
			delete(w.seats, id)
			w.saveSoon()
		}
	}
}
