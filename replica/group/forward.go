package group

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/admit"
	"trinas/replica/internal/copies"
	"trinas/replica/volume"
)

// This file is the followers' side of references (references.go). The origin of a write is the member that
// forwards it. It keeps a copy, and may first push another to a third member.

const (
	// pushBytes bounds the pushes in flight. They take 3 s at 11 Mbit/s, and a slower link counts as faulty.
	pushBytes   = 4 << 20
	pushTimeout = 3 * time.Second
	// pushRetry is the pause after a push has failed.
	pushRetry = 10 * time.Second
)

// forwardingAdvice is what a leader's heartbeat tells a member about the writes that it forwards. The zero
// value, as from a release up to 0.5.0, asks for no copies.
type forwardingAdvice struct {
	leastBytes uint64 // a write of this size or more should have a copy; 0: none should
	third      uint64 // another member that keeps up with the log, or 0
	push       bool   // large writes should go to third as well
}

// forwarding is a follower's state for the writes that it forwards.
type forwarding struct {
	plan         atomic.Pointer[forwardingPlan] // nil before the first advice
	pushingBytes atomic.Int64
	noPushBefore atomic.Int64 // by the group's clock
}

// forwardingPlan is the latest advice. It is immutable.
type forwardingPlan struct {
	forwardingAdvice
	term      uint64
	thirdLost context.Context // ends when the leader no longer names third, so that no write waits for it
	loseThird context.CancelFunc
}

// hearAdvice notes the advice in a heartbeat. Raft loop owner only.
func (g *Group) hearAdvice(m *raftpb.Message) {
	old, next := g.forwarding.plan.Load(), forwardingPlan{forwardingAdvice: adviceIn(m), term: m.GetTerm()}
	switch {
	case old == nil:
	case old.term == next.term && old.forwardingAdvice == next.forwardingAdvice:
		return
	case old.term == next.term && old.third == next.third:
		next.thirdLost, next.loseThird = old.thirdLost, old.loseThird
	default:
		old.loseThird()
	}
	if next.thirdLost == nil {
		next.thirdLost, next.loseThird = context.WithCancel(context.Background())
	}
	g.forwarding.plan.Store(new(next))
}

// Forward is the function Forward for a node that has a member, whose view v has the leader. If it can, it
// spares the leader from sending the data of a write back.
func (g *Group) Forward(ctx context.Context, v *View, enc []byte, op *volume.Op, res *volume.Result) (hint uint64, err error) {
	plan, store := g.forwarding.plan.Load(), g.opt.Copies
	if op.Kind != volume.Write || plan == nil || plan.term != v.Term || plan.leastBytes == 0 || uint64(len(op.Data)) < plan.leastBytes {
		return Forward(ctx, g.net, v.Leader, volume.ID(g.ID), enc, op, res)
	}
	token := store.NewToken()
	if !store.Keep(token, enc) {
		return Forward(ctx, g.net, v.Leader, volume.ID(g.ID), enc, op, res)
	}
	var third uint64
	if g.shouldPush(plan, op) && g.pushCopy(ctx, plan, token, enc) {
		third = plan.third
	}
	if ctx.Err() != nil {
		store.Drop(token)
		return 0, ErrNotSent
	}
	head := binary.LittleEndian.AppendUint64(append(g.newCall(callDoCopied), token[:]...), third)
	hint, referenced, err := forward(ctx, g.net, v.Leader, head, enc, op, res)
	if referenced {
		store.Expire(token) // the reply can overtake the append
	} else {
		store.Drop(token)
	}
	return hint, err
}

// shouldPush leaves out writes of partial blocks, because the leader may have to complete those.
func (g *Group) shouldPush(plan *forwardingPlan, op *volume.Op) bool {
	return plan.push && len(op.Data) >= admit.LargeBytes && (op.Offset|uint64(len(op.Data)))%blockBytes == 0 &&
		!isLinkFaulty(g.host, plan.third) && !g.host.OnFallback(plan.third) && int64(g.opt.Clock()) >= g.forwarding.noPushBefore.Load()
}

// pushCopy sends a write to the third member, and reports whether that has kept it. The leader hears of the
// write only afterwards, so its reference cannot arrive before the data.
func (g *Group) pushCopy(ctx context.Context, plan *forwardingPlan, token copies.Token, enc []byte) bool {
	f, size := &g.forwarding, int64(len(enc))
	defer f.pushingBytes.Add(-size)
	if f.pushingBytes.Add(size) > pushBytes+size {
		return false
	}
	pushing, cancel := context.WithTimeout(ctx, pushTimeout)
	defer cancel()
	defer context.AfterFunc(plan.thirdLost, cancel)()
	_, err := g.net.Call(pushing, plan.third, append(g.newCall(callKeep), token[:]...), enc)
	if err != nil && ctx.Err() == nil && plan.thirdLost.Err() == nil {
		g.Log.Debug("a push has failed, so the primary sends the writes", "peer", g.host.NameOf(plan.third), "err", err)
		f.noPushBefore.Store(int64(g.opt.Clock() + pushRetry))
	}
	return err == nil
}

func (g *Group) answerKeep(token copies.Token, enc, reply []byte) ([]byte, error) {
	if !g.opt.Copies.Keep(token, enc) {
		return nil, errors.New("no memory is left for copies of writes")
	}
	g.opt.Copies.Expire(token)
	return reply, nil
}

// resolveReferences gives the entries of a received append their data. If a copy is missing, the message
// becomes an empty append that follows those entries. The leader could have sent that, and Raft rejects
// it. The leader then sends them again, whole.
func (g *Group) resolveReferences(m *raftpb.Message) {
	missed := false
	for _, e := range m.GetEntries() {
		if e.GetType() != entryReference {
			continue
		}
		e.Type, e.Data = raftpb.EntryNormal.Enum(), g.opt.Copies.Resolve(e.Data)
		missed = missed || e.Data == nil
	}
	if missed {
		last := m.Entries[len(m.Entries)-1]
		m.Index, m.LogTerm, m.Entries = last.Index, last.Term, nil
	}
}
