package wal

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// IndirectEntry is stored in the log in place of entry data that is durable elsewhere. While the
// entry is cached, Entries returns it as it was appended. Later, Entries returns it with
// IndirectEntry.Data as its data, and the caller must be able to distinguish the two. Sizes and
// checksums always refer to the original entry.
type IndirectEntry struct {
	Data []byte // if nil, the entry is logged in full
	CRC  uint32 // CRC-32C of the entry's data
}

// The data of a kindIndirect record. A ref holds the length and CRC of the original entry, and has
// no space for those of Data. The record therefore includes them:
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

// ref returns the ref for an entry record, direct or indirect, whose data is at the given segment
// and offset.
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

// IndirectEntries returns the entries above the given index that are logged as indirect entries.
// Each has its IndirectEntry.Data as data. The group must not be modified during the call.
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

// SavedCommit returns the durable commit index, which would survive a crash.
func (g *Group) SavedCommit() uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.hard.commit - g.unsaved
}

// SaveCommit makes a commit index durable. index must be that of a durable entry. SaveCommit is
// queued like an append. Once done is called without an error, SavedCommit is at least index.
func (g *Group) SaveCommit(index uint64, done func(error)) {
	g.log.enqueue(item{op: opCommit, group: g, index: index, done: done})
}
