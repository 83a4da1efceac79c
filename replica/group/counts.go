package group

import (
	"sync/atomic"

	"trinas/replica/latency"
	"trinas/replica/volume"
)

// counters holds a member's statistics since it was opened.
type counters struct {
	commits     latency.Histogram
	reads       atomic.Uint64
	near        atomic.Uint64 // follower reads served by this member
	leaseMisses atomic.Uint64
	primaries   atomic.Uint64
	resyncs     atomic.Uint64
	resyncBytes atomic.Uint64
	mergedBytes atomic.Uint64
	written     atomic.Uint64 // bytes stored by indirect writes

	lastAtOpen uint64 // the log's last index when the member was opened
}

// countWrite adds an applied entry to Options.GuestBytes if it is a write. The entries that Open found in
// the log are left out, because they were written earlier.
func (g *Group) countWrite(index uint64, entry []byte, res *volume.Result) {
	if g.opt.GuestBytes != nil && g.Volume != nil && index > g.count.lastAtOpen && volume.PeekKind(entry) == volume.Write {
		g.opt.GuestBytes.Add(uint64(res.Count))
	}
}

// Counts is a snapshot of a member's statistics since it was opened.
type Counts struct {
	// Commits is the latency, measured on the leader, from an operation's arrival until a majority
	// has synced it and it is applied.
	Commits        latency.Counts
	Reads          uint64 // reads served as leader
	NearReads      uint64 // reads served as follower, from the local disk
	LeaseMisses    uint64 // reads that the lease did not cover
	Primaries      uint64 // leader changes
	Resyncs        uint64 // completed resyncs
	ResyncBytes    uint64 // bytes fetched by resyncs
	MergedBytes    uint64 // bytes that merges have moved while this member was the leader
	DepositedBytes uint64 // bytes of indirect writes, which go to the disk only once
}

// Counts returns the member's current statistics.
func (g *Group) Counts() Counts {
	c := &g.count
	return Counts{Commits: c.commits.Counts(), Reads: c.reads.Load(), NearReads: c.near.Load(), LeaseMisses: c.leaseMisses.Load(),
		Primaries: c.primaries.Load(), Resyncs: c.resyncs.Load(), ResyncBytes: c.resyncBytes.Load(), DepositedBytes: c.written.Load(),
		MergedBytes: c.mergedBytes.Load()}
}

// Steps returns the number of ticks that the group has handled. It grows as long as the Raft loop
// keeps processing the node's ticks.
func (g *Group) Steps() uint64 { return g.ticks.Load() }
