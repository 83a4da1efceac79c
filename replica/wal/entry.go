package wal

import (
	"math/bits"

	"go.etcd.io/raft/v3/raftpb"
)

// ref locates an entry's data in the log. Memory holds one ref of 24 bytes for each retained entry.
type ref struct {
	term     uint64
	segment  uint32
	place    uint32 // the offset of the data in the segment
	crc      uint32 // of the data
	sizeForm uint32 // the length of the data in the low 24 bits, the form in the high 8
}

const refBytes = 24 // in memory

func newRef(term uint64, segment, place, crc uint32, size int, form uint8) ref {
	return ref{term, segment, place, crc, uint32(size) | uint32(form)<<24}
}

func (r ref) size() int   { return int(r.sizeForm & maxDataBytes) }
func (r ref) form() uint8 { return uint8(r.sizeForm >> 24) }

// position orders refs by their place in the log.
func (r ref) position() uint64 { return uint64(r.segment)<<32 | uint64(r.place) }

// logBytes returns the space that the entry takes in the log. For an indirect entry, it is the
// space that the full entry would take.
func (r ref) logBytes() int64 { return slotBytes + int64(r.size()) }

// An entry's form is a byte that holds its type, and records which protobuf fields are set. With
// it, an entry that is read back has the same encoded size as the one that was appended.
//
//	bits 0 to 5   the type plus one, or 0 if Type is not set
//	bit 6         in a ref only: the log holds an indirect entry
//	bit 7         Data is set
const (
	formType     = 0x3f
	formIndirect = 0x40
	formHasData  = 0x80
)

// formOf returns an entry's form; false when its type does not fit.
func formOf(e *raftpb.Entry) (uint8, bool) {
	form := uint8(0)
	if e.Type != nil {
		if *e.Type < 0 || *e.Type >= formType {
			return 0, false
		}
		form = uint8(*e.Type) + 1
	}
	if e.Data != nil {
		form |= formHasData
	}
	return form, true
}

// entryOf rebuilds an entry from its ref and its data. It does not copy data.
func entryOf(index uint64, r ref, data []byte) *raftpb.Entry {
	e := &raftpb.Entry{Term: new(r.term), Index: new(index)}
	if t := r.form() & formType; t != 0 {
		e.Type = raftpb.EntryType(t - 1).Enum()
	}
	if r.form()&formHasData != 0 {
		e.Data = data
	}
	return e
}

// protoBytes returns the entry's proto.Size without reading the entry. That is the unit of the size
// limit of raft.Storage's Entries.
func (r ref) protoBytes(index uint64) uint64 {
	n := 2 + varintBytes(r.term) + varintBytes(index)
	if r.form()&formType != 0 {
		n += 2 // types are below 128: one byte
	}
	if r.form()&formHasData != 0 {
		n += 1 + varintBytes(uint64(r.size())) + uint64(r.size())
	}
	return n
}

func varintBytes(v uint64) uint64 { return uint64(bits.Len64(v|1)+6) / 7 }
