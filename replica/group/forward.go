package group

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/group/internal/admit"
	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/copies"
	"trinas/replica/volume"
)

// This file is the followers' side of references (references.go). The origin of a write is the member that
// forwards it. It keeps a copy, and may first push another to a third member.

const (
	// pushBytes bounds the pushes in flight.
	pushBytes = 4 << 20
	// A push is given up when none has been answered for pushRoundTrips times the usual duration, within these bounds.
	// The pushes of a burst take longer than that, because they wait for each other at this node's port.
	pushRoundTrips            = 4
	shortestPush, longestPush = 50 * time.Millisecond, 3 * time.Second
	// firstPush is assumed until a push has been measured. A port of 400 Mbit/s sends pushBytes in about that time.
	firstPush = 80 * time.Millisecond
	// After a failure, pushes pause for pushPause times that timeout, but for at most longestPushPause.
	pushPause        = 40
	longestPushPause = 10 * time.Second
)

// forwarder is a follower's state for the writes that it forwards.
type forwarder struct {
	group uint64
	net   Network
	host  Host
	store *copies.Store
	clock func() time.Duration
	log   *slog.Logger

	plan         atomic.Pointer[forwardingPlan] // nil before the first advice
	pushingBytes atomic.Int64
	noPushBefore atomic.Int64 // by the group's clock
	answeredAt   atomic.Int64 // when a push last succeeded, by the same clock
	roundTrip    atomic.Int64 // the usual duration of a push; 0: unknown
}

// forwardingPlan is the latest advice. It is immutable.
type forwardingPlan struct {
	traffic.Advice
	term uint64
}

// hear notes the advice in a heartbeat.
func (f *forwarder) hear(advice traffic.Advice, term uint64) {
	if old := f.plan.Load(); old == nil || old.Advice != advice || old.term != term {
		f.plan.Store(&forwardingPlan{advice, term})
	}
}

// Forward is the function Forward for a node that has a member, whose view v has the leader. If it can, it
// spares the leader from sending the data of a write back.
func (g *Group) Forward(ctx context.Context, v *View, enc []byte, op *volume.Op, res *volume.Result) (hint uint64, err error) {
	f := &g.forwarder
	plan, store := f.plan.Load(), f.store
	if op.Kind != volume.Write || plan == nil || plan.term != v.Term || plan.LeastBytes == 0 || uint64(len(op.Data)) < plan.LeastBytes {
		return Forward(ctx, g.net, v.Leader, volume.ID(g.ID), enc, op, res)
	}
	token := store.NewToken()
	if !store.Keep(token, enc) {
		return Forward(ctx, g.net, v.Leader, volume.ID(g.ID), enc, op, res)
	}
	var third uint64
	if f.shouldPush(plan, op) && f.push(ctx, plan.Third, token, enc) {
		third = plan.Third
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

// isPushable leaves out writes of partial blocks, because the leader may have to complete those.
func isPushable(op *volume.Op) bool {
	return op.Kind == volume.Write && len(op.Data) >= admit.LargeBytes && (op.Offset|uint64(len(op.Data)))%blockBytes == 0
}

func (f *forwarder) hasGoodLink(node uint64) bool {
	return !isLinkFaulty(f.host, node) && !f.host.OnFallback(node)
}

func (f *forwarder) shouldPush(plan *forwardingPlan, op *volume.Op) bool {
	return plan.Push && isPushable(op) && f.hasGoodLink(plan.Third) && int64(f.clock()) >= f.noPushBefore.Load()
}

// push sends a write to the third member, and reports whether that has kept it. The leader hears of the
// write only afterwards, so its reference cannot arrive before the data.
func (f *forwarder) push(ctx context.Context, third uint64, token copies.Token, enc []byte) bool {
	size := int64(len(enc))
	defer f.pushingBytes.Add(-size)
	if f.pushingBytes.Add(size) > pushBytes+size {
		return false
	}
	began, timeout := f.clock(), min(max(pushRoundTrips*f.usualPush(), shortestPush), longestPush)
	pushing, cancel := context.WithTimeout(ctx, longestPush)
	defer cancel()
	defer time.AfterFunc(timeout, func() { f.awaitSilence(pushing, timeout); cancel() }).Stop()
	_, err := f.net.Call(pushing, third, append(binary.LittleEndian.AppendUint64([]byte{callKeep}, f.group), token[:]...), enc)
	f.notePush(f.clock() - began)
	if err == nil {
		f.answeredAt.Store(int64(f.clock()))
	} else if ctx.Err() == nil {
		f.log.Debug("a push has failed, so the primary sends the writes", "peer", f.host.NameOf(third), "err", err)
		f.noPushBefore.Store(int64(f.clock() + min(pushPause*timeout, longestPushPause)))
	}
	return err == nil
}

// awaitSilence returns when no push has been answered for the given time, or when ctx ends.
func (f *forwarder) awaitSilence(ctx context.Context, length time.Duration) {
	for ctx.Err() == nil {
		left := time.Duration(f.answeredAt.Load()) + length - f.clock()
		if left <= 0 {
			return
		}
		select {
		case <-time.After(left):
		case <-ctx.Done():
		}
	}
}

func (f *forwarder) usualPush() time.Duration {
	return cmp.Or(time.Duration(f.roundTrip.Load()), firstPush)
}

// notePush lets the estimate rise fast, also after a timeout, because a queue at this node's port delays all its
// pushes. A concurrent update may be lost.
func (f *forwarder) notePush(took time.Duration) {
	usual, weight := f.usualPush(), time.Duration(8)
	if took > usual {
		weight = 2
	}
	f.roundTrip.Store(int64(usual + (took-usual)/weight))
}

func (f *forwarder) answerKeep(token copies.Token, enc, reply []byte) ([]byte, error) {
	if !f.store.Keep(token, enc) {
		return nil, errors.New("no memory is left for copies of writes")
	}
	f.store.Expire(token)
	return reply, nil
}

// resolveReferences gives the entries of a received append their data. If a copy is missing, the message
// becomes an empty append that follows those entries. The leader could have sent that, and Raft rejects
// it. The leader then sends them again, whole.
func (f *forwarder) resolveReferences(m *raftpb.Message) {
	missed := false
	for _, e := range m.GetEntries() {
		if e.GetType() != entryReference {
			continue
		}
		e.Type, e.Data = raftpb.EntryNormal.Enum(), f.store.Resolve(e.Data)
		missed = missed || e.Data == nil
	}
	if missed {
		last := m.Entries[len(m.Entries)-1]
		m.Index, m.LogTerm, m.Entries = last.Index, last.Term, nil
	}
}
