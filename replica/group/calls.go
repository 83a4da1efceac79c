package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/internal/copies"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// A call from another node to a group begins with the call's kind and the group's ID. The numbers
// below are sizes in bytes.
//
//	do       | kind 1 | group 8 | operation ... |   ->  | status 1 | primary 8 | result ... |
//	copied   | kind 1 | group 8 | token 16 | third 8 | operation ... |  ->  the same
//	keep     | kind 1 | group 8 | token 16 | operation ... |            ->  empty
//	relay    | kind 1 | group 8 | token 16 | second 8 | operation ... | ->  empty
//	stage    | kind 1 | group 8 | reference 36 | ... |                  ->  empty
//	stay     | kind 1 | group 8 |                   ->  empty
//	propose  | kind 1 | group 8 | entry ... |       ->  | status 1 | primary 8 | index 8 | errno 2 |
//	transfer | kind 1 | group 8 | to 8 |            ->  empty
//	index    | kind 1 | group 8 |                   ->  | status 1 | primary 8 | index 8 |
//	table    | kind 1 | group 8 | least 8 | index 8 | offset 8 |  ->  | index 8 | length 8 | chunk ... |
//	object   | kind 1 | group 8 | file 8 | offset 8 | length 4 |  ->  bytes
//	entries  | kind 1 | group 8 | least 8 | index 8 | term 8 |   ->  see answerEntries
//	blocks   | kind 1 | group 8 | least 8 | volume.BlockRequest ... |  ->  its answer, without checksums
//	checked  the same                                             ->  its answer, with checksums
//	grant    | kind 1 | group 8 | zero 8 |          ->  | status 1 | primary 8 | index 8 |
//
// The leader stamps an operation with the time. In a forwarded operation, the time field carries
// externalTime if Op.External is set, and 0 otherwise. Leaders of older versions ignore it.
const (
	callDo       = 1
	callPropose  = 2
	callTransfer = 4
	callIndex    = 5
	callTable    = 6
	callObject   = 7
	callGrant    = 16 // kinds 8 to 15 are calls to the node
	callEntries  = 19 // so are 17 and 18
	callBlocks   = 20
	callChecked  = 24 // 21 to 23 are calls to the node
	callDoCopied = 28 // so are 25 to 27
	callKeep     = 29
	callStay     = 30
	callRelay    = 31
	callStage    = 33 // 32 is a call to the node

	CallHeadBytes   = 9
	answerHeadBytes = 9

	externalTime = 1

	statusDone = 0
	// statusNotPrimary means that the node is not the leader. The response's primary field holds
	// the leader that the node knows of, or 0 if it knows none.
	statusNotPrimary = 1
	// statusNotSent is like statusNotPrimary, and also guarantees that nothing was done. The
	// version at commit 3a326a4 sends statusNotPrimary instead, and reads this status as
	// statusNotPrimary.
	statusNotSent = 2
	// statusReferenced is statusDone for a copied write whose append may refer to the copy.
	statusReferenced = 3
)

// ErrNoGroup is returned for a call to a group that has no member on this node. Calls that the
// caller simply retries on another node get a status instead.
var ErrNoGroup = errors.New("the volume has no replica in service here")

// IsCall reports whether calls of this kind are addressed to a group and handled by Answer.
func IsCall(kind byte) bool {
	switch kind {
	case callDo, callPropose, callTransfer, callIndex, callTable, callObject, callGrant, callEntries, callBlocks, callChecked,
		callDoCopied, callKeep, callStay, callRelay, callStage:
		return true
	}
	return false
}

// TransferCall encodes a call that asks a group's leader to transfer leadership to the member to.
// If to is 0, the leader chooses the member.
func TransferCall(group, to uint64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64([]byte{callTransfer}, group), to)
}

// StayCall encodes a call that tells a group's leader that an admin has chosen it.
func StayCall(group uint64) []byte { return binary.LittleEndian.AppendUint64([]byte{callStay}, group) }

// Answer handles a call from the node from and appends the response to reply. find returns this
// node's member of a group, or nil if there is none.
func Answer(ctx context.Context, find func(group uint64) *Group, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < CallHeadBytes {
		return nil, errors.New("call is too short")
	}
	word := binary.LittleEndian.Uint64
	g, body := find(word(req[1:])), req[CallHeadBytes:]
	volumes := req[0] != callPropose && req[0] != callTransfer && req[0] != callIndex
	if there := g != nil && (g.Volume != nil || !volumes); !there {
		switch req[0] {
		case callDo, callDoCopied:
			return appendHead(reply, statusNotSent, 0), nil
		case callPropose, callIndex, callGrant:
			return appendHead(reply, statusNotPrimary, 0), nil
		}
		return nil, ErrNoGroup
	}
	switch {
	case req[0] == callDo:
		return g.answerDo(ctx, body, reply, &copiedWrite{})
	case req[0] == callDoCopied && len(body) >= copiedWriteBytes:
		return g.answerDo(ctx, body[copiedWriteBytes:], reply, decodeCopiedWrite(from, body))
	case req[0] == callKeep && len(body) >= copies.TokenBytes:
		return g.forwarder.answerKeep(copies.Token(body), body[copies.TokenBytes:], reply)
	case req[0] == callRelay && len(body) >= copiedWriteBytes:
		return g.answerRelay(ctx, copies.Token(body), word(body[copies.TokenBytes:]), body[copiedWriteBytes:], reply)
	case req[0] == callStage:
		g.answerStage(ctx, body)
		return reply, nil
	case req[0] == callStay:
		g.view.Load().chosen.Store(true)
		return reply, nil
	case req[0] == callPropose:
		return g.answerPropose(ctx, body, reply)
	case req[0] == callIndex:
		return g.answerIndex(ctx, reply)
	case req[0] == callTransfer && len(body) >= 8:
		return reply, g.HandOver(ctx, word(body))
	case req[0] == callTable && len(body) == 24:
		return g.answerTable(from, word(body), word(body[8:]), word(body[16:]), reply)
	case req[0] == callObject && len(body) == 20:
		return g.answerObject(ctx, from, volume.FileID(word(body)), word(body[8:]), binary.LittleEndian.Uint32(body[16:]), reply)
	case req[0] == callEntries && len(body) == 24:
		return g.answerEntries(from, word(body), word(body[8:]), word(body[16:]), reply)
	case req[0] == callBlocks && len(body) >= 8:
		return g.answerBlocks(ctx, from, word(body), body[8:], reply)
	case req[0] == callChecked && len(body) >= 8:
		return g.answerChecked(ctx, from, word(body), body[8:], reply)
	case req[0] == callGrant && len(body) == 8:
		return g.answerGrant(from, reply), nil
	}
	return nil, errors.New("call has the wrong length")
}

// AnswerBytes returns the approximate maximum that Answer appends for req, or 0 if the response
// needs no more than the usual buffer.
func AnswerBytes(req []byte) int {
	if len(req) < CallHeadBytes {
		return 0
	}
	switch body := req[CallHeadBytes:]; req[0] {
	case callDo:
		return answerHeadBytes + volume.AnswerBytes(body)
	case callDoCopied:
		return answerHeadBytes + volume.AnswerBytes(body[min(copiedWriteBytes, len(body)):])
	case callTable:
		return 16 + tableChunkBytes
	case callEntries:
		return entriesChunkBytes + volume.MaxIOBytes
	case callBlocks, callChecked:
		return volume.MaxCheckedAnswerBytes
	case callObject:
		if len(body) == 20 {
			return int(min(binary.LittleEndian.Uint32(body[16:]), volume.ExtentBytes))
		}
	}
	return 0
}

func appendHead(reply []byte, status byte, primary uint64) []byte {
	return binary.LittleEndian.AppendUint64(append(reply, status), primary)
}

// answerDo executes a forwarded operation. copied has the copies that the caller has made.
func (g *Group) answerDo(ctx context.Context, enc, reply []byte, copied *copiedWrite) ([]byte, error) {
	var op volume.Op
	if err := op.Decode(enc); err != nil {
		return nil, err
	}
	op.External = op.Time == externalTime
	g.senders.note(uint64(op.Node), len(enc))
	if op.Kind.ReadsData() { // read directly into the reply, leaving space for the headers
		count := int(min(op.Count, volume.MaxIOBytes))
		reply = slices.Grow(reply, answerHeadBytes+volume.MaxResultHeadBytes+count)
		at := len(reply) + answerHeadBytes + volume.MaxResultHeadBytes
		op.Data = reply[at : at : at+count]
	}
	var res volume.Result
	if err := g.serve(ctx, &op, enc, &res, copied); err != nil {
		status := byte(statusNotPrimary)
		if errors.Is(err, ErrNotSent) {
			status = statusNotSent
		}
		return appendHead(reply, status, g.Leader()), nil
	}
	if copied.referenced && copied.origin != 0 {
		return res.Encode(appendHead(reply, statusReferenced, g.self)), nil
	}
	return res.Encode(appendHead(reply, statusDone, g.self)), nil
}

func (g *Group) answerIndex(ctx context.Context, reply []byte) ([]byte, error) {
	v := g.view.Load()
	if v.Leader != g.self || g.readIndex(ctx, v) != nil {
		return appendHead(reply, statusNotPrimary, v.Leader), nil
	}
	return binary.LittleEndian.AppendUint64(appendHead(reply, statusDone, g.self), g.applied.get()), nil
}

func (g *Group) answerPropose(ctx context.Context, entry, reply []byte) ([]byte, error) {
	index, errno, err := g.ProposeAsLeader(ctx, entry)
	if err != nil {
		return appendHead(reply, statusNotPrimary, g.Leader()), nil
	}
	reply = binary.LittleEndian.AppendUint64(appendHead(reply, statusDone, g.self), index)
	return binary.LittleEndian.AppendUint16(reply, uint16(errno)), nil
}

// ErrGarbled means that a node's response could not be decoded as a result.
var ErrGarbled = errors.New("the answer cannot be decoded")

// Forward sends op, encoded as enc, to the node primary and decodes the result into res. It returns
// ErrNotPrimary if the connection breaks or the response is not a result. Unless that error is also
// ErrNotSent, the operation may or may not have been executed. In both cases the caller sends it
// again. hint is the leader as far as the other node knows.
func Forward(ctx context.Context, net Network, primary uint64, vol volume.ID, enc []byte, op *volume.Op,
	res *volume.Result) (hint uint64, err error) {
	head := binary.LittleEndian.AppendUint64(append(make([]byte, 0, CallHeadBytes), callDo), uint64(vol))
	hint, _, err = forward(ctx, net, primary, head, enc, op, res)
	return hint, err
}

// forward is Forward for a call that begins with head. referenced reports statusReferenced.
func forward(ctx context.Context, net Network, primary uint64, head, enc []byte, op *volume.Op,
	res *volume.Result) (hint uint64, referenced bool, err error) {
	if op.External {
		volume.StampTime(enc, externalTime, false)
	} else {
		volume.StampTime(enc, 0, false) // clear any time that this node stamped as leader
	}
	answer, err := net.Call(ctx, primary, head, enc)
	var remote *transport.RemoteError
	switch {
	case errors.Is(err, transport.ErrNotConnected):
		return 0, false, ErrNotSent
	case errors.As(err, &remote):
		return 0, false, fmt.Errorf("%w: %w", ErrNotPrimary, err)
	case err != nil || len(answer) < answerHeadBytes:
		return 0, false, ErrNotPrimary
	}
	status, hint := answer[0], binary.LittleEndian.Uint64(answer[1:])
	switch status {
	case statusDone, statusReferenced:
	case statusNotSent:
		return hint, false, ErrNotSent
	default:
		return hint, false, ErrNotPrimary
	}
	if err := res.Decode(answer[answerHeadBytes:]); err != nil {
		return 0, false, fmt.Errorf("%w: %w: %w", ErrNotPrimary, ErrGarbled, err)
	}
	if op.Kind.ReadsData() && cap(op.Data) >= len(res.Data) {
		res.Data = append(op.Data[:0], res.Data...)
		net.Free(answer) // no other field of res refers to this memory
	}
	return primary, status == statusReferenced, nil
}

// Propose appends an entry to the group's log, and may be called on any member. It returns the
// entry's index and outcome once the leader has applied it. It is meant for the cluster group's
// infrequent commands.
func (g *Group) Propose(ctx context.Context, entry []byte) (index uint64, errno volume.Errno, err error) {
	answer, err := g.askLeader(ctx, callPropose, entry, answerHeadBytes+10, func() ([]byte, error) { return g.answerPropose(ctx, entry, nil) })
	if err != nil {
		return 0, 0, err
	}
	return binary.LittleEndian.Uint64(answer[answerHeadBytes:]), volume.Errno(binary.LittleEndian.Uint16(answer[answerHeadBytes+8:])), nil
}

// CatchUp returns once this member has applied every entry that the group had acknowledged before
// the call.
func (g *Group) CatchUp(ctx context.Context) error {
	answer, err := g.askLeader(ctx, callIndex, nil, answerHeadBytes+8, func() ([]byte, error) { return g.answerIndex(ctx, nil) })
	if err != nil {
		return err
	}
	return g.applied.wait(ctx, binary.LittleEndian.Uint64(answer[answerHeadBytes:]))
}

// LeaderKnownTo asks another node for the leader of a group, on behalf of a node that is no member. It
// returns 0 if that node knows none, or does not answer.
func LeaderKnownTo(ctx context.Context, net Network, node, group uint64) uint64 {
	answer, err := net.Call(ctx, node, binary.LittleEndian.AppendUint64([]byte{callIndex}, group))
	if err != nil || len(answer) < answerHeadBytes {
		return 0
	}
	return binary.LittleEndian.Uint64(answer[1:])
}

// askLeader calls the leader, retrying until it gets a successful response of at least size bytes.
// If this member is the leader, it calls here instead.
func (g *Group) askLeader(ctx context.Context, kind byte, body []byte, size int, here func() ([]byte, error)) ([]byte, error) {
	head := binary.LittleEndian.AppendUint64([]byte{kind}, g.ID)
	for try := 0; ; try++ {
		v := g.view.Load()
		var answer []byte
		var err error
		if failed := g.Failure(); failed != nil {
			return nil, fmt.Errorf("%s is out of service on this node: ask another one: %w", g.Name, failed)
		}
		switch v.Leader {
		case 0:
			err = ErrNotPrimary
		case g.self:
			answer, err = here()
		default:
			calling, cancel := v.Within(ctx)
			answer, err = g.net.Call(calling, v.Leader, head, body)
			cancel()
		}
		if err == nil && len(answer) >= size && answer[0] == statusDone {
			return answer, nil
		}
		if err := Backoff(ctx, g.opt.Closing, v.Changes(), try); err != nil {
			return nil, fmt.Errorf("no majority of the nodes answered: %w", err)
		}
	}
}

// Shortest and longest delay between two attempts of an operation that found no leader. If this
// node has a replica, a new leader ends the delay immediately.
const (
	retryFirst = 2 * time.Millisecond
	retryMost  = 100 * time.Millisecond
)

// Backoff waits before a retry. The delay grows with try, and ends early if again is closed.
// Backoff returns ErrClosed if closing is closed.
func Backoff(ctx context.Context, closing, again <-chan struct{}, try int) error {
	timer := time.NewTimer(min(retryFirst<<min(try, 10), retryMost))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-again:
	case <-closing:
		return ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	return ctx.Err()
}
