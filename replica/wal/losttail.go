package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"

	"trinas/replica/disk"
)

// This file judges what follows the last valid frame. A frame that a crash tore was never
// acknowledged, so it is discarded without consequences. A frame that was damaged later may have
// been acknowledged, so Open reports it to Options.OnLostTail. If the evidence does not decide, the
// frame counts as damaged (Alagappan et al., Protocol-Aware Recovery for Consensus-Based Storage,
// FAST 2018).

// LostTail describes frames at the end of the log that Open discards, although they may have been
// durable.
type LostTail struct {
	Cause error // names the segment and the offset
	// WasDurable means that the frames are known to have been durable. Otherwise they may be torn.
	WasDurable bool
	// Unknown means that their content is not known, so any group may have lost entries or a vote.
	Unknown bool
	// Groups has the groups that have lost entries or a vote, or all groups if Unknown is set.
	Groups map[uint64]LostRecords
}

// LostRecords is one group's share of a LostTail. If the content is unknown, only SavedVote is set.
type LostRecords struct {
	SavedVote   uint64   // the last vote that the log still has
	Term, Index uint64   // of the last entry; 0 if there was none
	Vote        bool     // a new term or vote may be among the records
	Data        [][]byte // the data of its entries and indirect entries, if any; may be damaged
}

// findLostTail returns nil if the log has lost nothing that may have been acknowledged.
func (r *replay) findLostTail() (*LostTail, error) {
	l, tail := r.log, r.log.w.tail
	if tail == nil {
		return nil, nil
	}
	closedAt, _ := l.lastFrameAtClose()
	next, durable := r.last.frame+1, max(closedAt, l.recordedEnd())
	h, b, bad, err := l.readFrame(tail, tail.end, r.buf)
	if err != nil {
		return nil, err
	}
	hasTable := bad == nil && h.frame == next && checkTable(b, h) == nil
	lost := &LostTail{WasDurable: durable >= next, Unknown: !hasTable || durable > next, Groups: map[uint64]LostRecords{}}
	var cause error
	switch unreadable := r.unreadable.errorAt(tail, tail.end); {
	case lost.WasDurable:
		cause = fmt.Errorf("the log ends before frame %d, but had reached frame %d", next, durable)
	case hasTable && l.isTorn(b):
		return nil, nil
	case hasTable:
		_, cause = decodeFrame(b, h, nil)
	case unreadable != nil && closedAt != r.last.frame:
		cause = unreadable
	case tail.end < tail.size && l.resemblesHeader(b, tail, next):
		cause = errors.New("the frame header is damaged")
	default:
		return nil, nil
	}
	lost.Cause = l.segmentError(tail, tail.end, cause)
	if lost.Unknown {
		for id, g := range l.groups {
			lost.Groups[id] = LostRecords{SavedVote: g.hard.vote}
		}
	} else if l.listRecords(lost.Groups, b, h); len(lost.Groups) == 0 {
		return nil, nil // the frame had only commit indexes and bases
	}
	return lost, nil
}

// isTorn reports whether a frame with a valid table has a block that was never written. Such a block
// still has the zeros of a new segment, or a frame header from the file's previous use. Other old
// content of a recycled file cannot be told from damage.
func (l *Log) isTorn(frame []byte) bool {
	if written, known := zeroBlocksWritten(frame); known && countZeroBlocks(frame) > written {
		return true
	}
	le := binary.LittleEndian
	for off := disk.BlockBytes; off < len(frame); off += disk.BlockBytes {
		if b := frame[off:]; string(b[:8]) == magic && le.Uint64(b[16:]) == l.id {
			return true
		}
	}
	return false
}

// resemblesHeader reports whether a block has at least two of the three numbers that identify a
// frame. A header from the file's previous use has only the log's ID.
func (l *Log) resemblesHeader(block []byte, s *segment, frame uint64) bool {
	matches := 0
	for i, want := range []uint64{l.id, uint64(s.num), frame} {
		if binary.LittleEndian.Uint64(block[16+8*i:]) == want {
			matches++
		}
	}
	return matches >= 2
}

// listRecords adds the entries and votes of a discarded frame to groups. Its table is valid.
func (l *Log) listRecords(groups map[uint64]LostRecords, frame []byte, h header) {
	recs, _ := decodeRecords(frame, h, nil) // returns all records unless the table is inconsistent
	for _, rec := range recs {
		var saved hardState
		if g := l.groups[rec.group]; g != nil {
			saved = g.hard
		}
		lost := groups[rec.group]
		lost.SavedVote = saved.vote
		switch rec.kind {
		case kindEntry, kindIndirect:
			lost.Term, lost.Index = rec.term, rec.index
			if rec.kind == kindIndirect {
				rec.data = rec.data[indirectHeadBytes:]
			}
			if len(rec.data) > 0 {
				lost.Data = append(lost.Data, bytes.Clone(rec.data))
			}
		case kindState:
			lost.Vote = lost.Vote || rec.damaged || rec.hard.term != saved.term || rec.hard.vote != saved.vote
		}
		if lost.Index != 0 || lost.Vote {
			groups[rec.group] = lost
		}
	}
}
