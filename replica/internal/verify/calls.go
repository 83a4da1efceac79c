package verify

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"

	"trinas/replica/group"
	"trinas/replica/internal/remote"
	"trinas/replica/volume"
)

// CallKind is the first byte of every call of this package between nodes.
const CallKind = 10

// The second-level kinds of a call, with their arguments (sizes in bytes) and replies.
const (
	callHello  = 0 // -> the node's progress record
	callDigest = 1 // index 8 -> volume.Digest, in JSON
	callBytes  = 2 // file 8, offset 8 -> the extent
	callStart  = 3 // Request, in JSON -> empty
	callTable  = 4 // -> empty; the callee fetches the leader's table
	callFiles  = 5 // FileRequest, in JSON -> the damaged files, in JSON

	callConfirm = 6  // file 8, offset 8, index 8 -> confirmed 1; see volume.Confirm
	callRepair  = 7  // file 8, offset 8, node 8 -> next offset 8, repaired 1; see askRepair
	callPartly  = 8  // file 8, offset 8, index 8, rewrite 1, unknown 32, the extent -> settled 1; see volume.RepairPartly
	callAsOf    = 9  // file 8, offset 8 -> the extent, index 8; see volume.ReadExtentAsOf
	callScan    = 10 // index 8, each: file 8, offset 8 -> each: version 8, digest 8, flags 1; see volume.Scan
	callSums    = 11 // index 8, checksums -> each: agreement 1; see volume.CompareChecksums
)

const callHeadBytes = group.CallHeadBytes + 1

func newCall(group uint64, what byte) []byte {
	return append(binary.LittleEndian.AppendUint64([]byte{CallKind}, group), what)
}

// Answer handles a call of kind CallKind, and appends the result to reply.
func (vf *Verifier) Answer(ctx context.Context, req, reply []byte) ([]byte, error) {
	if len(req) < callHeadBytes {
		return nil, errors.New("call is too short")
	}
	if req[group.CallHeadBytes] == callFiles { // a node without a replica answers too
		return vf.answerFiles(ctx, volume.ID(binary.LittleEndian.Uint64(req[1:])), req[callHeadBytes:], reply)
	}
	g := vf.Host.Replica(binary.LittleEndian.Uint64(req[1:]))
	if g == nil || g.Volume == nil {
		return nil, vf.ErrNoReplica
	}
	body, word := req[callHeadBytes:], binary.LittleEndian.Uint64
	switch what := req[group.CallHeadBytes]; {
	case what == callHello:
		return append(reply, g.Volume.Note()...), nil
	case what == callDigest && len(body) == 8:
		d, err := g.compared(ctx, word(body))
		if err != nil {
			return nil, err
		}
		raw, err := json.Marshal(d)
		return append(reply, raw...), err
	case what == callBytes && len(body) == 16:
		b, err := g.Volume.ReadExtent(volume.FileID(word(body)), word(body[8:]))
		return append(reply, b...), err
	case what == callAsOf && len(body) == 16:
		b, index, err := g.Volume.ReadExtentAsOf(volume.ExtentAt{ID: volume.FileID(word(body)), Offset: word(body[8:])})
		return binary.LittleEndian.AppendUint64(append(reply, b...), index), err
	case what == callStart:
		var r Request
		if err := json.Unmarshal(body, &r); err != nil {
			return nil, err
		}
		return reply, vf.Request(ctx, g, r)
	case what == callScan:
		return vf.answerScan(ctx, g, body, reply)
	case what == callSums && len(body) >= 8:
		return g.answerSums(ctx, word(body), body[8:], reply)
	case what == callTable:
		return reply, g.RenewTable(ctx)
	case what == callConfirm && len(body) == 24:
		return appendBool(reply, g.confirm(word(body[16:]), volume.FileID(word(body)), word(body[8:]))), nil
	case what == callRepair && len(body) == 24:
		return vf.answerRepair(ctx, g, body, reply)
	case what == callPartly && len(body) == partlyBytes:
		return appendBool(reply, g.repairPartly(decodePartly(body))), nil
	default:
		return nil, fmt.Errorf("%w %d of a verification: the sender runs a newer version; upgrade this node", remote.ErrUnknownPart, what)
	}
}

// compared waits until the entry at index is applied here, and returns its digest.
func (g *Replica) compared(ctx context.Context, index uint64) (volume.Digest, error) {
	return awaitDigest(ctx, index, g.AwaitApplied, g.Volume.Compared)
}

// awaitDigest calls applied and then digest, each with its own timeout. A call does not name the
// kind of the entry, so the second timeout is the one for a table.
func awaitDigest(ctx context.Context, index uint64, applied func(context.Context, uint64) error,
	digest func(context.Context, uint64) (volume.Digest, error)) (volume.Digest, error) {
	if err := awaitEntry(ctx, index, applied); err != nil {
		return volume.Digest{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, tableTimeout)
	defer cancel()
	return digest(ctx, index)
}

// awaitEntry calls applied with a timeout.
func awaitEntry(ctx context.Context, index uint64, applied func(context.Context, uint64) error) error {
	ctx, cancel := context.WithTimeout(ctx, digestTimeout)
	defer cancel()
	if err := applied(ctx, index); err != nil {
		return fmt.Errorf("this replica has not reached entry %d: %w", index, cmp.Or(ctx.Err(), err))
	}
	return nil
}

// StartCall returns the head of the call that passes a Request to a volume's leader. The request
// follows as JSON.
func StartCall(id volume.ID) []byte { return newCall(uint64(id), callStart) }

// ExtentReplyBytes is the length of the longest reply that has an extent.
const ExtentReplyBytes = volume.ExtentBytes + 8

// AsksForExtent reports whether req is a call whose reply has an extent.
func AsksForExtent(req []byte) bool {
	return len(req) == callHeadBytes+16 && req[0] == CallKind && (req[callHeadBytes-1] == callBytes || req[callHeadBytes-1] == callAsOf)
}
