package transport

import (
	"encoding/binary"
	"fmt"
	"math/bits"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// Kinds of frames. Every frame starts with its length (of all that follows the length) and its
// kind; integers are little-endian.
const (
	kindRaft     = 1 // a Raft message in this package's own encoding
	kindProto    = 2 // a Raft message as a protocol buffer, used for snapshots
	kindRequest  = 16
	kindAnswer   = 17
	kindFailure  = 18 // an answer that holds the text of an error
	kindCancel   = 19
	kindRenewal  = 20 // on all three lanes, in the form of a cancel frame (rekey.go)
	lengthBytes  = 4
	raftHead     = 16
	protoHead    = 32
	entryHead    = 24
	callHead     = 16
	maxBodyBytes = MaxFrameBytes - callHead // a request or an answer
)

// These mask bits say which optional fields of a Raft message are present, because Raft
// distinguishes nil from zero. The fields in wordFields take 8 bytes each.
const (
	hasTo = 1 << iota
	hasFrom
	hasTerm
	hasLogTerm
	hasIndex
	hasCommit
	hasVote
	hasRejectHint
	hasRound
	hasFree
	hasReject
	isReject // the value of reject
	hasContext
	hasEntries
	isSlow

	wordFields = hasReject - 1
	allFields  = isSlow<<1 - 1
)

// These flags say which optional fields of an entry are present.
const (
	entryHasType = 1 << iota
	entryHasTerm
	entryHasIndex
	entryHasData
	entryIsCompressed // its data is an s2 block (compress.go)

	allEntryFields = entryIsCompressed<<1 - 1
)

// The flags of a frame on the call lane.
const (
	callIsCompressed = 1 << iota // its body is an s2 block
	callHasOneImage              // its body may be compressed, and so may that of its answer
)

// laneOf returns the lane for a type of message. It returns false for Raft's local messages, which
// are never sent to another node.
func laneOf(kind raftpb.MessageType) (lane, bool) {
	switch kind {
	case raftpb.MessageType_MsgApp, raftpb.MessageType_MsgAppResp, raftpb.MessageType_MsgSnap,
		raftpb.MessageType_MsgProp:
		return bulkLane, true
	case raftpb.MessageType_MsgHeartbeat, raftpb.MessageType_MsgHeartbeatResp,
		raftpb.MessageType_MsgVote, raftpb.MessageType_MsgVoteResp,
		raftpb.MessageType_MsgPreVote, raftpb.MessageType_MsgPreVoteResp,
		raftpb.MessageType_MsgTimeoutNow, raftpb.MessageType_MsgTransferLeader,
		raftpb.MessageType_MsgReadIndex, raftpb.MessageType_MsgReadIndexResp:
		return beatLane, true
	default:
		return 0, false
	}
}

// IsBulk reports whether a message travels with the entries, and not with the heartbeats.
func IsBulk(m Message) bool {
	l, _ := laneOf(m.Raft.GetType())
	return l == bulkLane
}

// plan holds the encoding and the size of a message on the wire.
type plan struct {
	proto bool
	mask  uint16
	bytes int // of the whole frame
}

func planOf(m Message) plan {
	r := m.Raft
	if r.Snapshot != nil || len(r.Responses) > 0 {
		return plan{proto: true, bytes: protoHead + proto.Size(r)}
	}
	var mask uint16
	set := func(there bool, bit uint16) {
		if there {
			mask |= bit
		}
	}
	set(r.To != nil, hasTo)
	set(r.From != nil, hasFrom)
	set(r.Term != nil, hasTerm)
	set(r.LogTerm != nil, hasLogTerm)
	set(r.Index != nil, hasIndex)
	set(r.Commit != nil, hasCommit)
	set(r.Vote != nil, hasVote)
	set(r.RejectHint != nil, hasRejectHint)
	set(m.Round != 0, hasRound)
	set(m.Free != 0, hasFree)
	set(r.Reject != nil, hasReject)
	set(r.GetReject(), isReject)
	set(r.Context != nil, hasContext)
	set(len(r.Entries) > 0, hasEntries)
	set(m.Slow, isSlow)

	n := fixedBytes(mask) + len(r.Context)
	for _, e := range r.Entries {
		n += entryHead + len(e.GetData())
	}
	return plan{mask: mask, bytes: n}
}

// fixedBytes is the length of a frame's header and of its fields before context and entries.
func fixedBytes(mask uint16) int {
	n := raftHead + 8*bits.OnesCount16(mask&wordFields)
	if mask&hasContext != 0 {
		n += 4
	}
	if mask&hasEntries != 0 {
		n += 4
	}
	return n
}

// appendRaftHead encodes a Raft message up to its entries:
//
//	0        4      5      6      8       16
//	+--------+------+------+------+-------+------------------------+
//	| length | kind | type | mask | group | 8 bytes per word field |
//	+--------+------+------+------+-------+------------------------+
//	+-------------------+----------------+---------+---------------+
//	| context length: 4 | entry count: 4 | context | the entries.. |
//	+-------------------+----------------+---------+---------------+
//
// The mask says which fields follow, in the order of its bits. The context length and the entry
// count are present only if their bits are set. Payloads bypass the protocol buffer encoder,
// because that is faster.
func appendRaftHead(b []byte, m Message, p plan) []byte {
	r := m.Raft
	le := binary.LittleEndian
	b = le.AppendUint32(b, uint32(p.bytes-lengthBytes))
	b = append(b, kindRaft, byte(r.GetType()))
	b = le.AppendUint16(b, p.mask)
	b = le.AppendUint64(b, m.Group)
	for _, word := range [...]*uint64{r.To, r.From, r.Term, r.LogTerm, r.Index, r.Commit, r.Vote, r.RejectHint} {
		if word != nil {
			b = le.AppendUint64(b, *word)
		}
	}
	if p.mask&hasRound != 0 {
		b = le.AppendUint64(b, uint64(m.Round))
	}
	if p.mask&hasFree != 0 {
		b = le.AppendUint64(b, m.Free)
	}
	if p.mask&hasContext != 0 {
		b = le.AppendUint32(b, uint32(len(r.Context)))
	}
	if p.mask&hasEntries != 0 {
		b = le.AppendUint32(b, uint32(len(r.Entries)))
	}
	return append(b, r.Context...)
}

// appendEntryHead encodes the header that precedes an entry's data:
//
//	0       1      2      4             8      16      24
//	+-------+------+------+-------------+------+-------+------+
//	| flags | type | zero | data length | term | index | data |
//	+-------+------+------+-------------+------+-------+------+
//
// block is the compressed data that follows instead, or nil.
func appendEntryHead(b []byte, e *raftpb.Entry, block []byte) []byte {
	flags, length := byte(0), len(e.Data)
	if block != nil {
		flags, length = entryIsCompressed, len(block)
	}
	if e.Type != nil {
		flags |= entryHasType
	}
	if e.Term != nil {
		flags |= entryHasTerm
	}
	if e.Index != nil {
		flags |= entryHasIndex
	}
	if e.Data != nil {
		flags |= entryHasData
	}
	b = append(b, flags, byte(e.GetType()), 0, 0)
	b = binary.LittleEndian.AppendUint32(b, uint32(length))
	b = binary.LittleEndian.AppendUint64(b, e.GetTerm())
	return binary.LittleEndian.AppendUint64(b, e.GetIndex())
}

// appendProto encodes a message that appendRaftHead cannot represent, such as a snapshot:
//
//	0        4      5      6      8       16      24     32
//	+--------+------+------+------+-------+-------+------+-----------------+
//	| length | kind | type | zero | group | round | free | raftpb.Message  |
//	+--------+------+------+------+-------+-------+------+-----------------+
func appendProto(b []byte, m Message, p plan) ([]byte, error) {
	le := binary.LittleEndian
	start := len(b)
	b = le.AppendUint32(b, uint32(p.bytes-lengthBytes))
	b = append(b, kindProto, byte(m.Raft.GetType()), 0, 0)
	b = le.AppendUint64(b, m.Group)
	b = le.AppendUint64(b, uint64(m.Round))
	b = le.AppendUint64(b, m.Free)
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m.Raft)
	if err != nil {
		return nil, fmt.Errorf("encode %s of group %d: %w", m.Raft.GetType(), m.Group, err)
	}
	if len(b)-start != p.bytes {
		return nil, fmt.Errorf("encode %s of group %d: it changed while it was queued",
			m.Raft.GetType(), m.Group)
	}
	return b, nil
}

// appendCallHead encodes the header of a frame on the call lane; length is the body's:
//
//	0        4      5       6      8    16
//	+--------+------+-------+------+----+------+
//	| length | kind | flags | zero | id | body |
//	+--------+------+-------+------+----+------+
//
// The caller chooses the id. A cancel frame has no body and gets no answer. The flags are 0 here, and
// releases up to 0.5.0 ignore them.
func appendCallHead(b []byte, kind byte, id uint64, length int) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(callHead-lengthBytes+length))
	b = append(b, kind, 0, 0, 0)
	return binary.LittleEndian.AppendUint64(b, id)
}

// callFlagsOffset is the place of the flags in such a header.
const callFlagsOffset = 5
