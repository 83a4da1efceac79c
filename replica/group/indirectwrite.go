package group

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/admit"
	"trinas/replica/group/internal/staging"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// This file is each member's part in indirect writes: it stages their data, and logs their entries without it
// (volume/plan.go). largewrite.go is the leader's part.

// spareBuffers is the number of further groups that may stage writes on a fast disk at the same time.
const spareBuffers = 3

// Buffer is memory that the groups on one disk use for indirect writes. Each element serves one group at
// a time, and is allocated on first use.
type Buffer chan []byte

// NewBuffer returns a value for Options.Buffer.
func NewBuffer() Buffer { return newBuffer(1) }

// NewSpareBuffers returns a value for Options.SpareBuffers.
func NewSpareBuffers() Buffer { return newBuffer(spareBuffers) }

func newBuffer(count int) Buffer {
	b := make(Buffer, count)
	for range count {
		b <- nil
	}
	return b
}

func (g *Group) newStorer() *staging.Storer {
	return staging.NewStorer(staging.StorerOptions{Volume: g.Volume, Buffer: g.opt.Buffer, SpareBuffers: g.opt.SpareBuffers,
		OwnDisk: g.opt.OwnDisk, Prepare: g.prepareStaging})
}

// mayStage leaves the reserve alone: the log's segments are allocated, but an object needs new blocks.
func (g *Group) mayStage() bool {
	return g.space.measured().usableBytes() >= g.opt.ReserveBytes && g.allowsIndirectWrites()
}

func (g *Group) prepareStaging() bool {
	if !g.mayStage() {
		return false
	}
	g.measureFlush()
	err := g.prepareIndirectEntries()
	if err != nil {
		g.Log.Debug("large writes are logged whole", "err", err)
	}
	return err == nil
}

// flushTime returns what a flush of the volume's disk takes. Only the log's disk gets enough small synced writes for
// a measurement. On another one, a flush takes at least a seek.
func (g *Group) flushTime() time.Duration {
	if !g.opt.OwnDisk {
		return g.wal.FlushTime()
	}
	_, perSeek := g.Volume.WritebackBacklog()
	return perSeek
}

// measureFlush tells the volume whether its disk has a slow flush.
func (g *Group) measureFlush() { g.Volume.SetSlowFlush(g.flushTime() >= wal.SlowFlush) }

// adoptStaged shows an append's entries to the volume, and replaces the data of those that are staged by their records.
// Raft loop owner only.
func (g *Group) adoptStaged(a *wal.Append) {
	if g.Volume == nil || len(a.Entries) == 0 {
		return
	}
	if len(a.Entries[0].GetData()) >= admit.LargeBytes {
		g.measureFlush()
	}
	g.noted = appendEntries(g.noted[:0], a.Entries)
	adopted := g.Volume.NoteEntries(g.noted)
	clear(g.noted)
	if len(adopted) == 0 {
		return
	}
	a.Briefs = make([]wal.IndirectEntry, len(a.Entries))
	for _, d := range adopted {
		b := &a.Briefs[d.Index()-a.Entries[0].GetIndex()]
		b.Data, b.CRC = d.IndirectEntry()
		g.count.written.Add(d.Bytes())
	}
	g.earlyApply.await(adopted[len(adopted)-1].Index())
}

func appendEntries(to []volume.Entry, entries []*raftpb.Entry) []volume.Entry {
	for _, e := range entries {
		to = append(to, entryOf(e))
	}
	return to
}

func entryOf(e *raftpb.Entry) volume.Entry {
	if e.GetType() != raftpb.EntryNormal {
		return volume.Entry{Index: e.GetIndex()}
	}
	return volume.Entry{Index: e.GetIndex(), Data: e.GetData()}
}
