package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// IndirectEntry is what the log holds in place of an entry's data that is durable elsewhere. Entries gives the entry as it was appended while
// that is in memory, and later with the indirect entry's Data: its owner tells the two apart. All else, sizes and checksums, is of the entry.
type IndirectEntry struct {
	Data []byte // nil: the entry is logged whole
	CRC  uint32 // CRC-32C of the entry's data
}

// The data of an indirect entry's record. A ref has no space for its length and checksum, so it has them itself:
//
//	 0              4           8              12          16
//	+--------------+-----------+--------------+-----------+------+
//	| entry length | entry CRC | Data length | Data CRC | Data |
//	+--------------+-----------+--------------+-----------+------+
const indirectHeadBytes = 16

func (b IndirectEntry) encode(entryBytes int) []byte {
	out := make([]byte, 0, indirectHeadBytes+len(b.Data))
	for _, word := range []uint32{uint32(entryBytes), b.CRC, uint32(len(b.Data)), crc32.Checksum(b.Data, castagnoli)} {
		out = binary.LittleEndian.AppendUint32(out, word)
	}
	return append(out, b.Data...)
}

// ref returns that of an entry or an indirect entry whose data is at that place.
func (r *record) ref(segment, place uint32) ref {
	if r.kind == kindEntry {
		return newRef(r.term, segment, place, r.crc, len(r.data), r.form)
	}
	word := binary.LittleEndian.Uint32
	return newRef(r.term, segment, place, word(r.data[4:]), int(word(r.data)&maxDataBytes), r.form|formIndirect)
}

func (r ref) isIndirect() bool { return r.form()&formIndirect != 0 }

// readIndirect returns an indirect entry's Data.
func (l *Log) readIndirect(s *segment, r ref) ([]byte, error) {
	head, err := s.readAt(r.place, indirectHeadBytes)
	if err != nil {
		return nil, err
	}
	word := binary.LittleEndian.Uint32
	if int(word(head)) != r.size() || word(head[4:]) != r.crc || int(word(head[8:])) > r.size() {
		return nil, l.damagedAt(r)
	}
	data, err := s.readAt(r.place+indirectHeadBytes, int(word(head[8:])))
	if err == nil && crc32.Checksum(data, castagnoli) != word(head[12:]) {
		return nil, l.damagedAt(r)
	}
	return data, err
}

// IndirectEntries returns the entries after an index of which the log holds indirect entries, with these. Nobody may change the group meanwhile.
func (g *Group) IndirectEntries(after uint64) (indirectEntries []*raftpb.Entry, err error) {
	g.mu.Lock()
	first := min(max(after, g.base), g.last()) + 1
	refs := slices.Clone(g.refs[first-g.first:])
	g.mu.Unlock()
	for i, r := range refs {
		if !r.isIndirect() {
			continue
		}
		indirectEntries = append(indirectEntries, nil)
		if err := g.log.read(first+uint64(i), refs[i:i+1], indirectEntries[len(indirectEntries)-1:]); err != nil {
			return nil, fmt.Errorf("read entry %d of group %d: %w", first+uint64(i), g.id, err)
		}
	}
	return indirectEntries, nil
}

// SavedCommit is the commit index that a crash would leave.
func (g *Group) SavedCommit() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hard.commit - g.unsaved
}

// SaveCommit is queued as Append is: from done on SavedCommit is at least index, which is that of a durable entry.
func (g *Group) SaveCommit(index uint64, done func(error)) {
	g.log.enqueue(item{op: opCommit, group: g, index: index, done: done})
}

// Expect has entries count for AwaitQueue while they wait elsewhere, until arrived is called.
func (l *Log) Expect(entries []*raftpb.Entry) (arrived func()) {
	bytes := int64(0)
	for _, e := range entries {
		bytes += cacheCost(e)
	}
	count := func(n int64) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.queued += n
		l.dequeued.Broadcast()
	}
	count(bytes)
	return func() { count(-bytes) }
}
