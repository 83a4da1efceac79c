package group

import (
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"
)

// This file is the primary of a group with a witness: it decides who is out, makes the marks (witnessposition.go), and answers Raft in the witness's
// place. Who is out decides how many disks have a write, and how long that waits; no wrong decision loses anything.
//
//	a member with data is   when
//	out                     it is not connected, was silent for an election time-out, or has lacked an entry for as long
//	back                    it has got within lagTicks all that the primary had

// markEvery is how often a mark is made anew in any case. So a witness refuses a node that was put back to an older state without
// anybody noticing, and its own disk fails before it is needed.
const markEvery = 10 * time.Second

// witnessTracker is what a primary knows of its witnesses, in one leadership. Baton holder only.
type witnessTracker struct {
	witnesses []uint64               // among the members, as of the last tick
	pursuits  map[uint64]followerLag // by other member with data

	mark    WitnessPosition
	made    time.Duration     // when, by the group's clock
	turned  uint64            // number of the first mark since it was last opened or closed
	taken   map[uint64]uint64 // by witness: the number of the mark that it has told to be durable
	counted uint64            // the last entry that Raft was told a witness has
	alone   bool              // one was counted since the mark was opened
}

// followerLag is how a member with data follows its primary.
type followerLag struct {
	due   uint64 // what the primary's log had
	since time.Duration
	out   bool

	outSince time.Duration
}

func newMarking() witnessTracker {
	return witnessTracker{pursuits: map[uint64]followerLag{}, taken: map[uint64]uint64{}}
}

// troubled reports whether anything is to be done between two ticks: not while all is well.
func (k *witnessTracker) troubled() bool {
	for _, p := range k.pursuits {
		if p.out {
			return true
		}
	}
	return len(k.witnesses) > 0 && (k.mark.Open || k.mark.Number == 0)
}

// alive reports whether a member was heard within an election time-out.
func (g *Group) alive(id uint64, now time.Duration) bool {
	at, ever := g.heard[id]
	return ever && now-at < g.election && g.net.Connected(id)
}

// progress is how far all members are. As primary.
func (g *Group) progress() map[uint64]tracker.Progress {
	all := map[uint64]tracker.Progress{}
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) { all[id] = pr })
	return all
}

// findExcluded decides who is out.
func (g *Group) findExcluded(now time.Duration) {
	k := &g.witnessTracker
	k.witnesses = k.witnesses[:0]
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, _ tracker.Progress) {
		if g.host.IsWitness(id) {
			k.witnesses = append(k.witnesses, id)
		}
	})
	before := k.pursuits
	if len(k.witnesses) == 0 {
		clear(before)
		return
	}
	all := g.progress()
	k.pursuits = map[uint64]followerLag{}
	for id, pr := range all {
		if id == g.self || slices.Contains(k.witnesses, id) {
			continue
		}
		p := before[id]
		if took := now - p.since; pr.Match >= p.due {
			swift := took <= lagTicks*g.opt.Heartbeat && pr.State == tracker.StateReplicate
			p = followerLag{due: all[g.self].Match, since: now, out: p.out && !swift}
		} else if took >= g.election-g.opt.Heartbeat { // the entry may have come a tick before
			p.out = true
		}
		p.out = p.out || !g.alive(id, now)
		if p.outSince = now; before[id].out {
			p.outSince = before[id].outSince
		}
		k.pursuits[id] = p
	}
}

// keepMark makes the mark what it has to be, and counts the witnesses that have an open one.
func (g *Group) keepMark(now time.Duration) {
	k, v, st := &g.witnessTracker, g.view.Load(), g.raft.BasicStatus()
	if len(k.witnesses) == 0 || st.RaftState != raft.StateLeader || st.GetTerm() != v.Term { // the view follows at the end of the round
		return
	}
	all := g.progress()
	held := all[g.self].Match // by every voter in service, this one too
	serves := map[uint64]bool{}
	for id, pr := range all {
		if serves[id] = !pr.IsLearner && !g.host.IsWitness(id) && !k.pursuits[id].out; serves[id] {
			held = min(held, pr.Match)
		}
	}
	waits := held > st.GetCommit() && held >= v.readyAt
	open := g.lease.voters.VoteResult(serves) != quorum.VoteWon && (k.mark.Open || waits && g.mayOpenMark(now))
	first := k.mark.Number == 0
	switch {
	case open != k.mark.Open || first && st.GetCommit() >= v.readyAt:
		g.turnMark(open, now)
	case !first && now/markEvery != k.made/markEvery: // at the same tick for all groups: one write of the witness
		g.makeMark(open, now)
	}
	for _, id := range k.witnesses {
		// Not for ever without a word of it: Raft takes this for one, and a primary that is cut off is to step down.
		if open && k.taken[id] >= k.turned && held > all[id].Match && g.alive(id, now) {
			g.noteAlone(true)
			g.answerFor(id, held)
		}
	}
}

// noteAlone tells the journal when a witness begins or ceases to count in a replica's place.
func (g *Group) noteAlone(alone bool) {
	switch {
	case g.Volume == nil || alone == g.witnessTracker.alone:
	case alone:
		g.Log.Warn("a replica is out: with the witness's leave, writes are on this node's disk alone", "event", "one-copy")
	default:
		g.Log.Info("writes are on two disks again", "event", "two-copies")
	}
	g.witnessTracker.alone = alone
}

func (g *Group) makeMark(open bool, now time.Duration) {
	k, v := &g.witnessTracker, g.view.Load()
	k.mark = WitnessPosition{Term: v.Term, Number: k.mark.Number + 1, Index: max(v.readyAt, g.early.committed, k.counted), Primary: g.self, Open: open}
	k.made = now
}

// turnMark opens or closes the mark, and tells the witnesses at once.
func (g *Group) turnMark(open bool, now time.Duration) {
	k := &g.witnessTracker
	g.noteAlone(false)
	g.makeMark(open, now)
	k.turned = k.mark.Number
	for _, id := range k.witnesses {
		g.beat(id)
	}
}

// hearWitness takes a witness's answer to a heartbeat, before Raft does. That is told that it has all that is committed, which
// commits nothing, so that it reads no log to send there.
func (g *Group) hearWitness(m *raftpb.Message) {
	g.witnessTracker.taken[m.GetFrom()] = m.GetLogTerm()
	g.answerFor(m.GetFrom(), g.early.committed)
}

func (g *Group) answerFor(witness, index uint64) {
	g.witnessTracker.counted = max(g.witnessTracker.counted, index)
	_ = g.raft.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: proto.Uint64(witness), To: proto.Uint64(g.self),
		Term: proto.Uint64(g.view.Load().Term), Index: proto.Uint64(index)}) // refused for one that is no member
}

// standsBy reports whether a member could do its part if this primary were lost now, as far as marks decide that: a witness has
// the mark, and one with data would be admitted by it.
func (g *Group) standsBy(id, match uint64, now time.Duration) bool {
	k := &g.witnessTracker
	switch {
	case g.host.IsWitness(id):
		return k.mark.Number > 0 && k.taken[id] >= max(k.turned, k.mark.Number-1) && g.alive(id, now)
	case id == g.self || len(k.witnesses) == 0:
		return true
	}
	return k.mark.Number > 0 && k.mark.admits(id, k.mark.Term, match) && !k.pursuits[id].out
}
