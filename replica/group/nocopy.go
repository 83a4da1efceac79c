package group

import (
	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Raft copies the data of each entry that is proposed. That was most of the loop's time for a large
// write, and the loop is serial. So each proposer makes the copy itself, Raft gets entries without
// data, and the loop puts the data into Raft's own entries before anything else reads them.
//
// Raft sends those entries to its followers at once, and counts them as empty in its flow control.
// This file bounds such uncounted bytes. Beyond the bound, Raft gets the data and copies it.

// uncountedShare bounds the uncounted bytes in flight to Options.UnderWayBytes / uncountedShare.
const uncountedShare = 4

// uncounted tracks the entries that may be in flight without being counted by Raft. Only the owner
// of the Raft loop may access it.
type uncounted struct {
	batches []uncountedBatch // the oldest first
	bytes   int64
	pending bool // the accepted proposals have entries without data
}

type uncountedBatch struct {
	lastIndex uint64
	bytes     int64
}

// maxUncountedBatches bounds uncounted.batches when the entries are tiny.
const maxUncountedBatches = 1024

// mayWithholdData reports whether entries with that many bytes may be proposed without their data.
func (g *Group) mayWithholdData(bytes int64) bool {
	u := &g.uncounted
	fits := func() bool {
		return u.bytes+bytes <= g.opt.inFlightBytes()/uncountedShare && len(u.batches) < maxUncountedBatches
	}
	if fits() {
		return true
	}
	// A follower that is not being replicated to has no entries in flight.
	acknowledged := ^uint64(0)
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id != g.self && pr.State == tracker.StateReplicate && !g.host.IsWitness(id) {
			acknowledged = min(acknowledged, pr.Match)
		}
	})
	for len(u.batches) > 0 && u.batches[0].lastIndex <= acknowledged {
		u.bytes, u.batches = u.bytes-u.batches[0].bytes, u.batches[1:]
	}
	return fits()
}

// restoreData puts the data of the accepted proposals into their entries, which are the last of the
// Ready that follows their Step. Raft's log and its messages point to the same entries.
func (g *Group) restoreData(entries []*raftpb.Entry) {
	u := &g.uncounted
	if !u.pending {
		return
	}
	batch := uncountedBatch{lastIndex: entries[len(entries)-1].GetIndex()}
	for i, e := range entries[len(entries)-len(g.accepted):] {
		e.Data = g.accepted[i].data
		batch.bytes += int64(len(e.Data))
	}
	u.batches, u.bytes, u.pending = append(u.batches, batch), u.bytes+batch.bytes, false
}
