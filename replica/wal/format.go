package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"trinas/replica/disk"
	"trinas/replica/internal/datahash"

	"go.etcd.io/raft/v3/raftpb"
)

// Limits of the format. A frame holds up to maxFrameBytes of records, more on a disk with a slow flush
// (flushtime.go), or a single larger record. In addition, it holds at most one state record for each group.
// Readers of all releases accept any frame that fits its segment.
const (
	MaxEntryBytes = 8 << 20 // the maximum length of an entry's Data; less with small segments, see Options
	maxFrameBytes = 1 << 20

	magic        = "trinaWAL"
	version      = 1
	headerBytes  = 48
	slotBytes    = 40
	stateBytes   = 32
	zerosOffset  = headerBytes + 34
	maxDataBytes = 1<<24 - 1 // a ref keeps lengths in 24 bits
)

// header opens a frame. Frames start at multiples of disk.BlockBytes; all numbers are
// little-endian. The CRC covers everything after it up to the end of the table; the table holds
// the CRC of each record's data.
//
//	 0          8         12        16         24         32         40         44         48
//	+----------+---------+---------+----------+----------+----------+----------+----------+
//	| magic    | version | CRC-32C | log id   | segment  | frame    | payload  | records  |
//	+----------+---------+---------+----------+----------+----------+----------+----------+
//	| table: one slot of 40 bytes for each record                    \                    |
//	+-----------------------------------------------------------------+  payload          |
//	| data of the records, in the same order                         /                    |
//	+-------------------------------------------------------------------------------------+
//	| zeros to the next multiple of disk.BlockBytes                                       |
//	+-------------------------------------------------------------------------------------+
//
// The log id is random for each log. Frames of another log, and guest data that resembles a frame,
// are therefore never mistaken for this log's frames. The segment number distinguishes current
// frames from those of a recycled file's previous use. The frame number counts the frames of the
// whole log, without gaps.
//
// Each record has its own CRC, so that it can be checked when it is read alone. It also has a hash,
// which is checked when the whole frame is read. A torn write in a recycled file can leave an older
// version of a guest's block in place, and that may have the same CRC.
type header struct {
	logID   uint64
	segment uint64
	frame   uint64
	payload uint32 // bytes of table and data
	records uint32
}

// kind is the type of a record. The numbers are stored on disk, so never reuse one.
type kind uint8

const (
	kindEntry    kind = 1 // one Raft entry; replaces the group's entries from its index on
	kindState    kind = 2 // index, term: the group's base; data: state
	kindReset    kind = 3 // index, term: the new base; discards all of the group's entries
	kindRemove   kind = 4 // removes the group
	kindIndirect kind = 5 // like kindEntry; for the data, see indirectentry.go
)

// record is one record of a frame. Its slot in the table:
//
//	 0       8       16      24            28         32     33     34      36     40
//	+-------+-------+-------+-------------+----------+------+------+-------+------+
//	| group | index | term  | data length | data CRC | kind | form | zeros | hash |
//	+-------+-------+-------+-------------+----------+------+------+-------+------+
//
// In a frame's first slot, zeros is 1 plus the number of the frame's blocks that are all zeros. It
// reveals a torn write (losttail.go). It is 0 in the other slots. Releases up to 0.4.0 write 0, and
// ignore it.
//
// hash is the result of hashOf for the data. Releases up to 0.5.0 write 0, and ignore it.
//
// The data of a state record, 32 bytes:
//
//	 0       8       16      24      32
//	+-------+-------+-------+-------+
//	| term  | vote  | commit| last  |   last: the group's last index at this point of the log
//	+-------+-------+-------+-------+
type record struct {
	kind  kind
	form  uint8 // for an entry: the result of formOf
	group uint64
	index uint64
	term  uint64
	crc   uint32
	place uint32 // the offset of the data in the frame
	data  []byte // for an entry: its data
	hard  hardState
	last  uint64

	damaged bool // set when reading: the data does not match its CRC or its hash

	owner *Group        // set when writing: the record's group
	entry *raftpb.Entry // set when writing: the entry to cache
}

// hardState is raftpb.HardState by value.
type hardState struct{ term, vote, commit uint64 }

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli) // read-only

	// ErrNewerFormat says that a newer trinas wrote the log.
	ErrNewerFormat = errors.New("written in a newer format: install the trinas version that wrote it")
	// ErrDamaged says that the log has lost or corrupted data that it had reported as durable.
	ErrDamaged = errors.New("the write-ahead log is damaged")

	errNoFrame = errors.New("no frame header")
)

func (r *record) dataBytes() int {
	if r.kind == kindState {
		return stateBytes
	}
	return len(r.data)
}

// frameBytes returns the size on disk of a frame whose table and data take payload bytes.
func frameBytes(payload int) int {
	return (headerBytes + payload + disk.BlockBytes - 1) &^ (disk.BlockBytes - 1)
}

// payloadBytes is the length of table and data of recs.
func payloadBytes(recs []record) int {
	n := 0
	for i := range recs {
		n += slotBytes + recs[i].dataBytes()
	}
	return n
}

// encodeFrame encodes a frame into buf, which must have the frame's exact length. It sets crc and
// place in each record.
func encodeFrame(buf []byte, h header, recs []record) {
	le := binary.LittleEndian
	table := headerBytes + slotBytes*len(recs)
	at := table
	for i := range recs {
		r, slot := &recs[i], buf[headerBytes+slotBytes*i:][:slotBytes]
		data := buf[at : at+r.dataBytes()]
		if r.kind == kindState {
			le.PutUint64(data[0:], r.hard.term)
			le.PutUint64(data[8:], r.hard.vote)
			le.PutUint64(data[16:], r.hard.commit)
			le.PutUint64(data[24:], r.last)
			r.crc = crc32.Checksum(data, castagnoli)
		} else {
			r.crc = copySum(data, r.data)
		}
		r.place = uint32(at)
		at += len(data)

		le.PutUint64(slot[0:], r.group)
		le.PutUint64(slot[8:], r.index)
		le.PutUint64(slot[16:], r.term)
		le.PutUint32(slot[24:], uint32(len(data)))
		le.PutUint32(slot[28:], r.crc)
		slot[32], slot[33] = byte(r.kind), r.form
		le.PutUint16(slot[34:], 0)
		le.PutUint32(slot[36:], hashOf(data))
	}
	clear(buf[at:])
	copy(buf, magic)
	le.PutUint32(buf[8:], version)
	le.PutUint64(buf[16:], h.logID)
	le.PutUint64(buf[24:], h.segment)
	le.PutUint64(buf[32:], h.frame)
	le.PutUint32(buf[40:], uint32(at-headerBytes))
	le.PutUint32(buf[44:], uint32(len(recs)))
	if len(recs) > 0 {
		le.PutUint16(buf[zerosOffset:], uint16(1+countZeroBlocks(buf)))
	}
	le.PutUint32(buf[12:], crc32.Checksum(buf[16:table], castagnoli))
}

// hashOf returns the low half of the XXH3 of data, or 1 in place of 0.
func hashOf(data []byte) uint32 { return max(uint32(datahash.XXH3(data)), 1) }

// countZeroBlocks returns the number of a frame's blocks that are all zeros.
func countZeroBlocks(frame []byte) (n int) {
	for ; len(frame) > 0; frame = frame[disk.BlockBytes:] {
		if frame[0] == 0 && bytes.Equal(frame[1:disk.BlockBytes], frame[:disk.BlockBytes-1]) {
			n++
		}
	}
	return n
}

// zeroBlocksWritten returns the result of countZeroBlocks at the time when the frame was written.
func zeroBlocksWritten(frame []byte) (n int, known bool) {
	n = int(binary.LittleEndian.Uint16(frame[zerosOffset:]))
	return n - 1, n > 0
}

// sumBytes is the chunk size of copySum. It is small enough to stay in the CPU cache.
const sumBytes = 16 << 10

// copySum copies from into to, which has the same length, and returns the data's CRC. It works in
// chunks, so that each chunk is still in the CPU cache for the checksum. That takes 0.12 ms of CPU
// time for 1 MiB instead of 0.21.
func copySum(to, from []byte) (crc uint32) {
	for len(from) > 0 {
		n := min(len(from), sumBytes)
		copy(to[:n], from[:n])
		crc = crc32.Update(crc, castagnoli, to[:n])
		to, from = to[n:], from[n:]
	}
	return crc
}

// decodeHeader decodes a frame header. It does not check the CRC, which also covers the table.
// available is the number of bytes from the header to the end of the file.
func decodeHeader(b []byte, available int64) (header, error) {
	le := binary.LittleEndian
	if len(b) < headerBytes || string(b[:8]) != magic {
		return header{}, errNoFrame
	}
	switch v := le.Uint32(b[8:]); {
	case v > version:
		return header{}, fmt.Errorf("format %d, this trinas knows %d: %w", v, version, ErrNewerFormat)
	case v < version:
		return header{}, fmt.Errorf("%w: format %d", errNoFrame, v)
	}
	h := header{
		logID:   le.Uint64(b[16:]),
		segment: le.Uint64(b[24:]),
		frame:   le.Uint64(b[32:]),
		payload: le.Uint32(b[40:]),
		records: le.Uint32(b[44:]),
	}
	if int64(h.payload) > available-headerBytes || int64(h.records)*slotBytes > int64(h.payload) {
		return header{}, fmt.Errorf("%w: %d records in %d bytes do not fit", errNoFrame, h.records, h.payload)
	}
	return h, nil
}

// tableBytes returns the length of the header and the table. The frame's CRC covers the bytes up to
// there.
func (h header) tableBytes() int { return headerBytes + slotBytes*int(h.records) }

// checkTable checks the frame's CRC; b holds header and table.
func checkTable(b []byte, h header) error {
	if crc32.Checksum(b[16:h.tableBytes()], castagnoli) != binary.LittleEndian.Uint32(b[12:]) {
		return errors.New("checksum of the frame header does not match")
	}
	return nil
}

// decodeFrame checks the whole frame in b, and appends its records to recs. The records' data
// aliases b.
func decodeFrame(b []byte, h header, recs []record) ([]record, error) {
	before := len(recs)
	recs, err := decodeRecords(b, h, recs)
	for i, r := range recs[before:] {
		if r.damaged {
			return recs, fmt.Errorf("checksum of record %d (group %d, index %d) does not match", i, r.group, r.index)
		}
	}
	return recs, err
}

// decodeRecords is like decodeFrame, but only marks the records whose data is damaged.
func decodeRecords(b []byte, h header, recs []record) ([]record, error) {
	if err := checkTable(b, h); err != nil {
		return recs, err
	}
	le := binary.LittleEndian
	at, end := h.tableBytes(), headerBytes+int(h.payload)
	for i := range int(h.records) {
		slot := b[headerBytes+slotBytes*i:][:slotBytes]
		n := int(le.Uint32(slot[24:]))
		r := record{
			kind: kind(slot[32]), form: slot[33],
			group: le.Uint64(slot[0:]), index: le.Uint64(slot[8:]), term: le.Uint64(slot[16:]),
			crc: le.Uint32(slot[28:]), place: uint32(at),
		}
		if n > end-at || n > maxDataBytes {
			return recs, fmt.Errorf("record %d of %d bytes is longer than its frame", i, n)
		}
		data := b[at : at+n : at+n]
		hash := le.Uint32(slot[36:])
		r.damaged = crc32.Checksum(data, castagnoli) != r.crc || hash != 0 && hash != hashOf(data)
		at += n
		switch {
		case r.kind == kindEntry, r.kind == kindIndirect && n >= indirectHeadBytes:
			r.data = data
		case r.kind == kindState && n == stateBytes:
			r.hard = hardState{le.Uint64(data[0:]), le.Uint64(data[8:]), le.Uint64(data[16:])}
			r.last = le.Uint64(data[24:])
		case (r.kind == kindReset || r.kind == kindRemove) && n == 0:
		default:
			return recs, fmt.Errorf("record %d has kind %d with %d bytes", i, r.kind, n)
		}
		recs = append(recs, r)
	}
	if at != end {
		return recs, fmt.Errorf("%d bytes after the last record", end-at)
	}
	return recs, nil
}
