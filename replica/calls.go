package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"trinas/replica/group"
	"trinas/replica/internal/call"
	"trinas/replica/internal/remote"
	"trinas/replica/internal/verify"
)

// Call handles a call from another node (transport.Handler).
func (n *Node) Call(ctx context.Context, from uint64, req, reply []byte) ([]byte, error) {
	if len(req) < 1 {
		return nil, errors.New("empty call")
	}
	if n.peers.IsWitness(from) && !witnessMay(req[0]) {
		return nil, ErrWitness
	}
	if group.IsCall(req[0]) {
		return group.Answer(ctx, n.groupOf, from, req, reply)
	}
	switch req[0] {
	case call.Verify:
		return n.verifier.Answer(ctx, req, reply)
	case call.Recall:
		return n.incarnations.AnswerRecall(from, reply), nil
	case call.Incarnation:
		return n.incarnations.AnswerIncarnation(from, req, reply)
	case call.Loss:
		return n.incarnations.AnswerLoss(ctx, from, req, reply)
	case call.Address:
		return n.addresses.Answer(from, req, reply)
	case call.Status:
		return n.answerStatus(from, reply)
	case call.MayFree:
		return n.expiry.AnswerMayFree(req, reply)
	case call.ProbeDisks:
		n.pools.ProbeDisks(ctx)
		return reply, nil
	case call.Shutdown:
		return n.answerShutdown(from, reply)
	case call.State:
		return n.answerState(ctx, req, reply)
	case call.Certify:
		return n.keys.AnswerCertify(from, req, reply)
	case call.Probe:
		return n.answerProbe(ctx, from, req, reply)
	case call.Ask:
		return n.answerAsk(ctx, from, req, reply)
	case call.Snapshots, call.Changes, call.Named, call.Closest, call.Hold:
		return n.images.Answer(ctx, req, reply)
	}
	return nil, fmt.Errorf("%w %d: the sender runs a newer version; upgrade this node", remote.ErrUnknownCall, req[0])
}

// groupOf returns this node's member of a group, or nil if it has none in service.
func (n *Node) groupOf(id uint64) *group.Group {
	if r := n.replicas.Get(id); r != nil {
		return r.Group
	}
	return nil
}

// AnswerBytes estimates the maximum size of the reply that Call appends (transport.Handler).
func (n *Node) AnswerBytes(req []byte) int {
	const usual = 1 << 10
	switch {
	case verify.AsksForExtent(req):
		return verify.ExtentReplyBytes
	case len(req) > 0 && req[0] == call.Probe:
		return usual + len(req)
	}
	return cmp.Or(group.AnswerBytes(req), usual)
}
