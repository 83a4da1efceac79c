package group

import (
	"slices"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
)

// This file lets the leader apply committed writes before they are in its own log ("early"). An
// entry is committed once a majority has it, even if that majority does not include the leader
// (Raft thesis §10.2.1). But the Raft library hands out an entry for apply only when it is also
// stable locally, so every write would wait for the leader's log. A leader's disk that is a hundred
// times slower than the others would slow all writes as much. The leader therefore applies
// committed entries from memory.
//
// This loses nothing in a crash, because an entry that is applied early is on the disks of a
// majority. If Open finds a checkpoint that is ahead of the local log, it restarts the log after
// the checkpoint. Raft hands out the same entries again once they are stable, and the applier skips
// those that it has applied.
//
// Only writes are applied early. An operation that discards data, such as a removal or a
// truncation, waits for the local log. A node that is alone after a crash (trinas rescue) may then
// have data that is newer than its table, but it lacks no data. An indirect write also waits,
// because the local log must be able to record that it is committed (Volume.RequiredCommit).

// earlyShare limits how far apply may run ahead of the local log, to Options.UnderWayBytes /
// earlyShare. Beyond that, writes wait for the log. Otherwise the log's queue would grow without
// bound.
const earlyShare = 2

// earlyApply tracks the entries that a leader may apply ahead of its own log. Only the owner of the Raft
// loop may access it.
type earlyApply struct {
	// entries were submitted to the log in this leadership, and Raft has not handed them out for
	// apply yet. Their indexes are consecutive.
	entries   []*raftpb.Entry
	committed uint64 // Raft's commit index
	handed    uint64 // index of the last entry passed to the applier
	bytes     int64  // total size of those entries that were passed to the applier
	awaited   uint64 // no entry is applied early until Raft has handed out this index
}

// note records the entries that Raft wants written to the log, if this member is the leader.
func (a *earlyApply) note(entries []*raftpb.Entry, leads bool) {
	if leads {
		a.entries = append(a.entries, entries...)
	}
}

// await records that the entry at index is an indirect write, which must not be applied early.
func (a *earlyApply) await(index uint64) { a.awaited = index }

// stop discards the tracked entries when the leadership ends. Another member may lead now, so only
// Raft decides which entries are applied.
func (a *earlyApply) stop() { a.entries, a.bytes = nil, 0 }

// handedOut records that Raft has handed out the entries up to index, which means that they are
// stable.
func (a *earlyApply) handedOut(index uint64) {
	n := 0
	for n < len(a.entries) && a.entries[n].GetIndex() <= index {
		if a.entries[n].GetIndex() <= a.handed {
			a.bytes -= int64(len(a.entries[n].GetData()))
		}
		a.entries[n] = nil
		n++
	}
	if a.entries = a.entries[n:]; len(a.entries) == 0 {
		a.entries = nil
	}
	a.handed = max(a.handed, index)
}

// takeCommittedWrites returns the next committed writes that may be applied early, staying within limit bytes. It
// stops at the first entry that does not qualify, and leaves that entry and all later ones to Raft.
func (a *earlyApply) takeCommittedWrites(limit int64) []*raftpb.Entry {
	if a.committed <= a.handed || a.handed < a.awaited || len(a.entries) == 0 || a.entries[0].GetIndex() > a.handed+1 {
		return nil
	}
	from := int(a.handed + 1 - a.entries[0].GetIndex())
	to := from
	for to < len(a.entries) && a.entries[to].GetIndex() <= a.committed {
		e := a.entries[to]
		size := int64(len(e.GetData()))
		if e.GetType() != raftpb.EntryNormal || volume.PeekKind(e.GetData()) != volume.Write || a.bytes > 0 && a.bytes+size > limit {
			break
		}
		a.bytes += size
		to++
	}
	if to == from {
		return nil
	}
	a.handed = a.entries[to-1].GetIndex()
	// The applier needs a copy, because handedOut clears a.entries.
	return slices.Clone(a.entries[from:to])
}

// applyEarly passes the committed writes that Raft still holds back to the applier.
func (g *Group) applyEarly() {
	if g.Volume == nil || !g.Leads() {
		return
	}
	if es := g.earlyApply.takeCommittedWrites(g.opt.inFlightBytes() / earlyShare); es != nil {
		g.toApplier(&raftpb.Message{Entries: es})
	}
}

// toApplier queues a message with committed entries for the applier.
func (g *Group) toApplier(m *raftpb.Message) {
	j := applyJob{msg: m}
	if g.inline && j.canApplyInline() {
		g.queue.putQuietly(j)
		g.applyWakePending = true
	} else {
		g.queue.put(j)
	}
}

// noteCommit records the commit index from rd.
func (a *earlyApply) noteCommit(rd *raft.Ready) {
	if !raft.IsEmptyHardState(rd.HardState) {
		a.committed = rd.HardState.GetCommit()
	}
}
