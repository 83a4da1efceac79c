package group

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Calls of other nodes that are for a group begin with their kind, and the group.
//
//	do       | kind 1 | group 8 | operation ... |   ->  | status 1 | primary 8 | result ... |
//	propose  | kind 1 | group 8 | entry ... |       ->  | status 1 | primary 8 | index 8 | errno 2 |
//	transfer | kind 1 | group 8 | to 8 |            ->  empty
//	index    | kind 1 | group 8 |                   ->  | status 1 | primary 8 | index 8 |
//	table    | kind 1 | group 8 | least 8 | index 8 | offset 8 |  ->  | index 8 | length 8 | chunk ... |
//	object   | kind 1 | group 8 | file 8 | offset 8 | length 4 |  ->  bytes
//	grant    | kind 1 | group 8 | reads 8 |         ->  | status 1 | primary 8 | index 8 |
//
// The primary stamps an operation's time. On the way there that field carries externalTime for Op.External, else 0. Older primaries
// ignore it.
const (
	callDo       = 1
	callPropose  = 2
	callTransfer = 4
	callIndex    = 5
	callTable    = 6
	callObject   = 7
	callGrant    = 16 // 8 to 15 are the node's

	CallHeadBytes   = 9
	answerHeadBytes = 9

	externalTime = 1

	statusDone       = 0
	statusNotPrimary = 1 // primary: who leads as far as the node knows, 0 for nobody
	statusNotSent    = 2 // the same, and nothing was done; 3a326a4 says 1, and reads it as 1
)

// ErrNoGroup answers a call for a group that this node is not in, if who asked does not simply ask another one then.
var ErrNoGroup = errors.New("the volume has no replica in service here")

// IsCall reports whether calls of a kind are for a group (Answer).
func IsCall(kind byte) bool {
	switch kind {
	case callDo, callPropose, callTransfer, callIndex, callTable, callObject, callGrant:
		return true
	}
	return false
}

// TransferCall asks a group's leader to hand over to a member; 0: to whom it likes.
func TransferCall(group, to uint64) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64([]byte{callTransfer}, group), to)
}

// Answer answers a call of node from. find gives this node's member of a group, nil if it has none.
func Answer(ctx context.Context, find func(group uint64) *Group, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < CallHeadBytes {
		return nil, errors.New("call is too short")
	}
	word := binary.LittleEndian.Uint64
	g, body := find(word(req[1:])), req[CallHeadBytes:]
	volumes := req[0] == callDo || req[0] == callTable || req[0] == callObject || req[0] == callGrant
	if there := g != nil && (g.Volume != nil || !volumes); !there {
		switch req[0] {
		case callDo:
			return appendHead(reply, statusNotSent, 0), nil
		case callPropose, callIndex, callGrant:
			return appendHead(reply, statusNotPrimary, 0), nil
		}
		return nil, ErrNoGroup
	}
	switch {
	case req[0] == callDo:
		return g.answerDo(ctx, body, reply)
	case req[0] == callPropose:
		return g.answerPropose(body, reply)
	case req[0] == callIndex:
		return g.answerIndex(ctx, reply)
	case req[0] == callTransfer && len(body) >= 8:
		return reply, g.HandOver(ctx, word(body))
	case req[0] == callTable && len(body) == 24:
		return g.answerTable(from, word(body), word(body[8:]), word(body[16:]), reply)
	case req[0] == callObject && len(body) == 20:
		return g.answerObject(ctx, from, volume.FileID(word(body)), word(body[8:]), binary.LittleEndian.Uint32(body[16:]), reply)
	case req[0] == callGrant && len(body) == 8:
		return g.answerGrant(from, word(body), reply), nil
	}
	return nil, errors.New("call has the wrong length")
}

// AnswerBytes is about the most that Answer appends; 0: as usual.
func AnswerBytes(req []byte) int {
	if len(req) < CallHeadBytes {
		return 0
	}
	switch body := req[CallHeadBytes:]; req[0] {
	case callDo:
		return answerHeadBytes + volume.AnswerBytes(body)
	case callTable:
		return 16 + tableChunkBytes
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

func (g *Group) answerDo(ctx context.Context, enc, reply []byte) ([]byte, error) {
	var op volume.Op
	if err := op.Decode(enc); err != nil {
		return nil, err
	}
	op.External = op.Time == externalTime
	g.senders.note(uint64(op.Node), 1)
	if op.Kind == volume.Read { // straight into the answer, with room for what stands before it
		count := int(min(op.Count, volume.MaxIOBytes))
		reply = slices.Grow(reply, answerHeadBytes+volume.MaxResultHeadBytes+count)
		at := len(reply) + answerHeadBytes + volume.MaxResultHeadBytes
		op.Data = reply[at : at : at+count]
	}
	var res volume.Result
	if err := g.Serve(ctx, &op, enc, &res); err != nil {
		status := byte(statusNotPrimary)
		if errors.Is(err, ErrNotSent) {
			status = statusNotSent
		}
		return appendHead(reply, status, g.Leader()), nil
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

func (g *Group) answerPropose(entry, reply []byte) ([]byte, error) {
	index, errno, err := g.ProposeHere(entry)
	if err != nil {
		return appendHead(reply, statusNotPrimary, g.Leader()), nil
	}
	reply = binary.LittleEndian.AppendUint64(appendHead(reply, statusDone, g.self), index)
	return binary.LittleEndian.AppendUint16(reply, uint16(errno)), nil
}

// ErrGarbled: what a node has answered is no result.
var ErrGarbled = errors.New("the answer cannot be decoded")

// Forward sends op, encoded as enc, to the node primary. A broken connection or another answer than a result is
// ErrNotPrimary: whether the operation happened is then unknown, unless it is ErrNotSent, and it is
// sent again. hint is who leads, as the other node knows.
func Forward(ctx context.Context, net Network, primary uint64, vol volume.ID, enc []byte, op *volume.Op,
	res *volume.Result) (hint uint64, err error) {
	if op.External {
		volume.StampTime(enc, externalTime, false)
	} else {
		volume.StampTime(enc, 0, false) // whatever this node has stamped when it was the primary
	}
	var head [CallHeadBytes]byte
	head[0] = callDo
	binary.LittleEndian.PutUint64(head[1:], uint64(vol))
	answer, err := net.Call(ctx, primary, head[:], enc)
	var remote *transport.RemoteError
	switch {
	case errors.Is(err, transport.ErrNotConnected):
		return 0, ErrNotSent
	case errors.As(err, &remote):
		return 0, fmt.Errorf("%w: %w", ErrNotPrimary, err)
	case err != nil || len(answer) < answerHeadBytes:
		return 0, ErrNotPrimary
	}
	hint = binary.LittleEndian.Uint64(answer[1:])
	switch answer[0] {
	case statusDone:
	case statusNotSent:
		return hint, ErrNotSent
	default:
		return hint, ErrNotPrimary
	}
	if err := res.Decode(answer[answerHeadBytes:]); err != nil {
		return 0, fmt.Errorf("%w: %w: %w", ErrNotPrimary, ErrGarbled, err)
	}
	if op.Kind == volume.Read && cap(op.Data) >= len(res.Data) {
		res.Data = append(op.Data[:0], res.Data...)
		net.Free(answer) // the rest of res has no memory of it
	}
	return primary, nil
}

// Propose puts an entry into the group's log from any of its members, and returns the entry's index
// and outcome once it is applied at the primary. For the cluster group's rare commands.
func (g *Group) Propose(ctx context.Context, entry []byte) (index uint64, errno volume.Errno, err error) {
	answer, err := g.askLeader(ctx, callPropose, entry, answerHeadBytes+10, func() ([]byte, error) { return g.answerPropose(entry, nil) })
	if err != nil {
		return 0, 0, err
	}
	return binary.LittleEndian.Uint64(answer[answerHeadBytes:]), volume.Errno(binary.LittleEndian.Uint16(answer[answerHeadBytes+8:])), nil
}

// CatchUp returns once this member has applied everything that the group had acknowledged before the call.
func (g *Group) CatchUp(ctx context.Context) error {
	answer, err := g.askLeader(ctx, callIndex, nil, answerHeadBytes+8, func() ([]byte, error) { return g.answerIndex(ctx, nil) })
	if err != nil {
		return err
	}
	return g.applied.wait(ctx, binary.LittleEndian.Uint64(answer[answerHeadBytes:]))
}

// askLeader gets an answer of at least size bytes from the leader, which may be this member (here).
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
			answer, err = g.net.Call(v.ctx, v.Leader, head, body)
		}
		if err == nil && len(answer) >= size && answer[0] == statusDone {
			return answer, nil
		}
		if err := Backoff(ctx, g.opt.Closing, v.Changes(), try); err != nil {
			return nil, fmt.Errorf("no majority of the nodes answered: %w", err)
		}
	}
}

// Waits between two tries of an operation that found no primary. A new primary ends the wait at
// once, where this node has a replica.
const (
	retryFirst = 2 * time.Millisecond
	retryMost  = 100 * time.Millisecond
)

// Backoff waits before another try: until again is closed, or a little longer each time. ErrClosed when closing is closed.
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
