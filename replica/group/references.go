package group

import (
	"encoding/binary"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/staging"
	"trinas/replica/internal/copies"
)

// This file is the leader's side of references. A member that has a copy of a write gets a short
// reference in its append, instead of the data (DESIGN.md, "Each byte crosses the network once").
// It restores the entry before Raft sees the message (forward.go), so nothing changes for Raft or the log.

// entryReference is the type of an entry whose data is a copies.Reference. It exists only in messages.
const entryReference raftpb.EntryType = 100

// referenceTime is how long a reference may wait to be sent. Its copy expires a good while later.
const referenceTime = copies.KeepTime / 3

// copiedWrite describes the copies of a write that is forwarded or large.
type copiedWrite struct {
	staging.Copies
	origin uint64 // the holder that has forwarded the write, or 0

	large *staging.Write // nil unless the pipeline has prepared it
	view  *View          // of that pipeline

	// referenced is set once the write was proposed with a reference. It belongs to the request's goroutine.
	referenced bool
}

// copiedWriteBytes is the size of the token and the second holder in a call.
const copiedWriteBytes = copies.TokenBytes + 8

func decodeCopiedWrite(origin uint64, b []byte) *copiedWrite {
	holders := append(make([]uint64, 0, 2), origin)
	if third := binary.LittleEndian.Uint64(b[copies.TokenBytes:]); third != 0 {
		holders = append(holders, third)
	}
	return &copiedWrite{Token: copies.Token(b), Holders: holders, origin: origin}
}

// attach gives a proposal its reference, if its entry is still the copied operation enc. A copy serves
// only one entry. c may be nil.
func (c *copiedWrite) attach(p *proposal, enc []byte) {
	if c != nil && len(c.Holders) > 0 && !c.referenced && &p.data[0] == &enc[0] {
		p.reference, p.holders, p.origin, c.referenced = copies.Reference(c.Token, p.data), c.Holders, c.origin, true
	}
}

// pendingReference is a reference that has not been sent yet.
type pendingReference struct {
	index uint64
	data  []byte
	tick  uint64 // Group.ticks when its entry was appended
}

// noteReferences queues the references of the accepted proposals, whose entries are the last of the Ready
// that follows their Step. Raft loop owner only.
func (g *Group) noteReferences(entries []*raftpb.Entry) {
	if len(entries) < len(g.accepted) {
		return
	}
	for i, e := range entries[len(entries)-len(g.accepted):] {
		p := g.accepted[i]
		g.pacer.NoteEntry(e.GetIndex(), len(p.data), p.origin, p.staged && len(p.holders) >= g.pacer.Followers())
		for _, holder := range p.holders {
			// Until a member has answered, its appends carry the checksum of the preceding entry, which a miss
			// would invalidate.
			if m := g.members[holder]; m != nil && m.leadership.keepsCopies && m.leadership.answered {
				m.leadership.references = append(m.leadership.references, pendingReference{e.GetIndex(), p.reference, g.ticks.Load()})
			}
		}
	}
}

// referenceQueue holds a member's pending references, by index.
type referenceQueue []pendingReference

// use replaces the entries of an append of which its recipient has copies. Each reference is
// used once, so Raft's repetitions are whole. Raft loop owner only.
func (pending *referenceQueue) use(m *raftpb.Message) {
	if len(*pending) == 0 {
		return
	}
	first, entries := m.Entries[0].GetIndex(), slices.Clone(m.Entries) // the originals belong to Raft's log
	for ; len(*pending) > 0 && (*pending)[0].index < first+uint64(len(entries)); *pending = (*pending)[1:] {
		if r := (*pending)[0]; r.index >= first {
			e := entries[r.index-first]
			entries[r.index-first] = &raftpb.Entry{Type: entryReference.Enum(), Term: e.Term, Index: e.Index, Data: r.data}
		}
	}
	m.Entries = entries
}

// dropOld bounds the references of a member that receives no entries. Raft loop owner only.
func (pending *referenceQueue) dropOld(tick uint64, every time.Duration) {
	for len(*pending) > 0 && time.Duration(tick-(*pending)[0].tick)*every > referenceTime {
		*pending = (*pending)[1:]
	}
}

// forgetCopies is called when a member is lost. It may return without its copies, and as a release that knows no
// references. Raft loop owner only.
func (l *memberLeadership) forgetCopies() {
	l.keepsCopies, l.references = false, nil
}
