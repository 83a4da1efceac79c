package group

import (
	"log/slog"
	"slices"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/quorum"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// This file holds the leader's side of a group with a witness. The leader decides which members
// with data are excluded ("out"), creates the witness positions (witnessposition.go), and
// acknowledges entries to Raft on the witness's behalf. Exclusion determines how many disks hold a
// write and how long the write waits. A wrong decision never loses data.
//
// A member with data is excluded when it is not connected, has been silent for an election timeout,
// or has lacked an entry for that long. It is readmitted when it receives all that the leader's log
// held within lagTicks.

// markEvery is the interval at which the witness position is renewed even if nothing has changed.
// Renewal lets a witness refuse a node that was restored to an older state unnoticed. It also
// reveals a failure of the witness's disk before the witness is needed.
const markEvery = 10 * time.Second

// witnessTracker decides which followers are excluded, and whether this leader yields in a split (split.go). Only the
// owner of the Raft loop may access it.
type witnessTracker struct {
	self                uint64
	election, heartbeat time.Duration
	host                Host
	net                 Network
	log                 *slog.Logger  // nil for the cluster's own state
	raft                *raft.RawNode // only read
	members             memberTable
	links               *linkWatch

	reaches NodeSet // the nodes that the witness last reported it can reach
	retired bool    // Group.Retire was called
	witnessState
}

// witnessState lasts for one leadership.
type witnessState struct {
	witnesses []uint64               // the members that are witnesses, as of the last tick
	lags      map[uint64]followerLag // the lag of each follower with data

	mark    WitnessPosition   // the current witness position
	made    time.Duration     // when mark was created, by the group's clock
	turned  uint64            // number of the first position since mark last opened or closed
	taken   map[uint64]uint64 // by witness: the position number that it reported as durable
	counted uint64            // the highest index acknowledged to Raft on a witness's behalf
	alone   bool              // a witness has counted toward a quorum since mark was opened
}

// followerLag tracks how well a follower with data keeps up with the leader.
type followerLag struct {
	due   uint64 // the index to reach: where the leader's log ended at since
	since time.Duration
	out   bool // the follower is excluded

	outSince time.Duration
}

func (k *witnessTracker) reset() {
	k.witnessState = witnessState{lags: map[uint64]followerLag{}, taken: map[uint64]uint64{}}
}

// troubled reports whether the witness position needs attention between ticks. That is so while a
// follower is excluded, or the position is open or does not exist yet.
func (k *witnessTracker) troubled() bool {
	for _, p := range k.lags {
		if p.out {
			return true
		}
	}
	return len(k.witnesses) > 0 && (k.mark.Open || k.mark.Number == 0)
}

// findExcluded decides which followers with data are excluded.
func (k *witnessTracker) findExcluded(now time.Duration) {
	k.witnesses = k.witnesses[:0]
	k.raft.WithProgress(func(id uint64, _ raft.ProgressType, _ tracker.Progress) {
		if k.host.IsWitness(id) {
			k.witnesses = append(k.witnesses, id)
		}
	})
	before := k.lags
	if len(k.witnesses) == 0 {
		clear(before)
		return
	}
	all := progressOf(k.raft)
	k.lags = map[uint64]followerLag{}
	for id, pr := range all {
		if id == k.self || slices.Contains(k.witnesses, id) {
			continue
		}
		p := before[id]
		if took := now - p.since; pr.Match >= p.due {
			swift := took <= lagTicks*k.heartbeat && pr.State == tracker.StateReplicate
			p = followerLag{due: all[k.self].Match, since: now, out: p.out && !swift}
		} else if took >= k.election-k.heartbeat {
			// The limit is one tick short, because the entry may have arrived a tick before since.
			p.out = true
		}
		p.out = p.out || !k.members.isAlive(id, k.net, k.election, now)
		if p.outSince = now; before[id].out {
			p.outSince = before[id].outSince
		}
		k.lags[id] = p
	}
}

// updateWitnessPosition opens, closes or renews the witness position as needed. It also acknowledges entries on
// behalf of the witnesses that have persisted an open position.
func (g *Group) updateWitnessPosition(now time.Duration) {
	k, v, st := &g.witnessTracker, g.view.Load(), g.raft.BasicStatus()
	// The view is updated only at the end of the round, so it may lag behind Raft.
	if len(k.witnesses) == 0 || st.RaftState != raft.StateLeader || st.GetTerm() != v.Term {
		return
	}
	all := progressOf(g.raft)
	held := all[g.self].Match // the index that all voters in service have, including this one
	serves := map[uint64]bool{}
	for id, pr := range all {
		if serves[id] = !pr.IsLearner && !g.host.IsWitness(id) && !k.lags[id].out; serves[id] {
			held = min(held, pr.Match)
		}
	}
	waits := held > st.GetCommit() && held >= v.readyAt
	open := g.lease.voters.VoteResult(serves) != quorum.VoteWon && (k.mark.Open || waits && k.mayOpenMark(now))
	first := k.mark.Number == 0
	switch {
	case open != k.mark.Open || first && st.GetCommit() >= v.readyAt:
		g.switchWitnessPosition(open, now)
	case !first && now/markEvery != k.made/markEvery:
		// All groups renew on the same tick, so that the witness needs only one write.
		k.makeMark(g.view.Load(), g.earlyApply.committed, open, now)
	}
	for _, id := range k.witnesses {
		// Stop acknowledging for a witness that has gone silent. Raft takes the acknowledgement as
		// a sign of life, and a leader that is cut off must step down.
		if open && k.taken[id] >= k.turned && held > all[id].Match && g.alive(id, now) {
			k.noteAlone(true)
			g.answerFor(id, held)
		}
	}
}

// noteAlone logs when a witness starts or stops counting in place of a replica.
func (k *witnessTracker) noteAlone(alone bool) {
	switch {
	case k.log == nil || alone == k.alone:
	case alone:
		k.log.Warn("a replica is excluded with the witness's consent: writes are stored on this node's disk only", "event", "one-copy")
	default:
		k.log.Info("writes are on two disks again", "event", "two-copies")
	}
	k.alone = alone
}

func (k *witnessTracker) makeMark(v *View, committed uint64, open bool, now time.Duration) {
	k.mark = WitnessPosition{Term: v.Term, Number: k.mark.Number + 1, Index: max(v.readyAt, committed, k.counted), Primary: k.self, Open: open}
	k.made = now
}

// switchWitnessPosition opens or closes the witness position and sends it to the witnesses immediately.
func (g *Group) switchWitnessPosition(open bool, now time.Duration) {
	k := &g.witnessTracker
	k.noteAlone(false)
	k.makeMark(g.view.Load(), g.earlyApply.committed, open, now)
	k.turned = k.mark.Number
	for _, id := range k.witnesses {
		g.beat(id)
	}
}

// hearWitness handles a witness's heartbeat response before Raft sees it. It tells Raft that the
// witness has all committed entries. That commits nothing new, and keeps Raft from reading the log
// to send entries to the witness.
func (g *Group) hearWitness(m *raftpb.Message) {
	g.witnessTracker.taken[m.GetFrom()] = durablePositionIn(m)
	g.answerFor(m.GetFrom(), g.earlyApply.committed)
}

// answerFor acknowledges the entries up to index to Raft on behalf of a witness.
func (g *Group) answerFor(witness, index uint64) {
	g.witnessTracker.counted = max(g.witnessTracker.counted, index)
	// Raft refuses the message if the witness is not a member.
	_ = g.raft.Step(&raftpb.Message{Type: raftpb.MsgAppResp.Enum(), From: new(witness), To: new(g.self),
		Term: new(g.view.Load().Term), Index: new(index)})
}

// readyForFailover reports whether a member could play its part in a failover if this leader were lost now,
// as far as witness positions decide that. A witness must have persisted the position. A member
// with data must be one that the position admits as a candidate.
func (k *witnessTracker) readyForFailover(id, match uint64, now time.Duration) bool {
	switch {
	case k.host.IsWitness(id):
		return k.mark.Number > 0 && k.taken[id] >= max(k.turned, k.mark.Number-1) && k.members.isAlive(id, k.net, k.election, now)
	case id == k.self || len(k.witnesses) == 0:
		return true
	}
	return k.mark.Number > 0 && k.mark.admits(id, k.mark.Term, match) && !k.lags[id].out
}
