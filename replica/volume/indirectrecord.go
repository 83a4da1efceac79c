package volume

import (
	"encoding/binary"
	"errors"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// indirectRecord is what a replica's log holds of a write whose bytes are written indirectly. It never leaves the node. Little endian:
//
//	 0     1      2        4        12
//	+-----+------+--------+--------+-----------------------------------+-------------------------+
//	| 128 | kind | blocks | object | a checksum for each block, 4 each | the write, with no data |
//	+-----+------+--------+--------+-----------------------------------+-------------------------+
//
// 128 takes the place of an operation's version. A checksum of 0 stands for zeros that were not written.
type indirectRecord []byte

const (
	indirectVersion   = 128
	indirectHeadBytes = 12
)

// IsIndirectEntry tells an indirect entry from an operation.
func IsIndirectEntry(entry []byte) bool { return len(entry) > 0 && entry[0] == indirectVersion }

// newIndirectRecord returns the record for a write of that many bytes, whose entry begins with head.
func newIndirectRecord(id ObjectID, head []byte, bytes int) indirectRecord {
	blocks := bytes / disk.BlockBytes
	b := make([]byte, 0, indirectHeadBytes+blocks*object.SumBytes+len(head))
	b = wire.AppendU64(wire.AppendU16(append(b, indirectVersion, byte(Write)), uint16(blocks)), uint64(id))
	return wire.AppendU32(append(b[:len(b)+blocks*object.SumBytes], head[:len(head)-4]...), 0)
}

func (r indirectRecord) blocks() uint64   { return uint64(binary.LittleEndian.Uint16(r[2:])) }
func (r indirectRecord) object() ObjectID { return ObjectID(binary.LittleEndian.Uint64(r[4:])) }
func (r indirectRecord) write() []byte    { return r[indirectHeadBytes+r.blocks()*object.SumBytes:] }

func (r indirectRecord) sum(block uint64) uint32 {
	return binary.LittleEndian.Uint32(r[indirectHeadBytes+block*object.SumBytes:])
}

func (r indirectRecord) setSum(block uint64, sum uint32) {
	binary.LittleEndian.PutUint32(r[indirectHeadBytes+block*object.SumBytes:], sum)
}

// absent stands for the data of a write that has only an indirect entry. It is never read or written, so it
// takes no memory.
var absent [MaxIOBytes]byte

// decode checks the indirect entry, and decodes its write. Only the length of Data is valid.
func (r indirectRecord) decode(op *Op) error {
	if !IsIndirectEntry(r) || len(r) < indirectHeadBytes || r.blocks() > extent.Blocks || uint64(len(r)) < indirectHeadBytes+r.blocks()*object.SumBytes {
		return fmt.Errorf("these %d bytes are no receipt", len(r))
	}
	if err := op.Decode(r.write()); err != nil {
		return err
	}
	if op.Kind != Write || len(op.Data) > 0 || op.Fill != nil || op.Offset%disk.BlockBytes != 0 || op.Offset > MaxFileBytes {
		return errors.New("an indirect entry for an operation that cannot be an indirect write")
	}
	op.Data = absent[:r.blocks()*disk.BlockBytes]
	return nil
}

// decodeEntry is Decode for an entry of this replica's own log, which may be indirect.
func (op *Op) decodeEntry(entry []byte) error {
	if IsIndirectEntry(entry) {
		return indirectRecord(entry).decode(op)
	}
	return op.Decode(entry)
}

// indirectWriteOf returns the indirect write that an indirect entry describes.
func indirectWriteOf(e Entry) (*IndirectWrite, error) {
	var op Op
	r := indirectRecord(e.Data)
	if err := r.decode(&op); err != nil {
		return nil, fmt.Errorf("%w: entry %d: %w", ErrDamaged, e.Index, err)
	}
	d := &IndirectWrite{index: e.Index, file: op.File, off: op.Offset, end: op.end(), until: e.Index, object: r.object(), indirectRecord: r}
	for block := range r.blocks() {
		if at := d.off + block*disk.BlockBytes; r.sum(block) != 0 {
			d.pieces = extend(d.pieces, at, at+disk.BlockBytes)
		}
	}
	return d, nil
}

// ErrSpent means that the bytes of an indirect entry are no longer in their object.
var ErrSpent = errors.New("its bytes were overwritten, or are damaged")

// ResolveEntry returns the entry that an indirect entry stands for, or ErrSpent.
func (v *Volume) ResolveEntry(e Entry) ([]byte, error) {
	d, err := indirectWriteOf(e)
	if err != nil {
		return nil, err
	}
	room := disk.AlignedBytes(disk.BlockBytes + int(d.Bytes()))
	head, data := d.indirectRecord.write(), room[disk.BlockBytes:]
	_, err = v.objects.ReadStored(d.object, data, int64(d.off))
	for i := uint64(0); i < d.indirectRecord.blocks() && err == nil; i++ {
		if block, sum := data[i*disk.BlockBytes:][:disk.BlockBytes], d.indirectRecord.sum(i); sum == 0 {
			clear(block)
		} else if !object.Matches(block, sum) {
			err = ErrSpent
		}
	}
	if err != nil {
		return nil, fmt.Errorf("entry %d, in object %s at byte %d: %w", e.Index, v.fs.Path(object.Path(d.object)), d.off, err)
	}
	entry := room[disk.BlockBytes-len(head):]
	binary.LittleEndian.PutUint32(entry[copy(entry, head)-4:], uint32(len(data)))
	return entry, nil
}
