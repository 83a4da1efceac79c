package group

import (
	"context"
	"encoding/binary"
	"errors"

	"go.etcd.io/raft/v3"

	"trinas/replica/volume"
)

// indexRead is a read that cannot rely on a lease. It waits until a majority has confirmed, after
// the read began, that this member is still the leader (ReadIndex, Raft thesis §6.4).
type indexRead struct {
	done  chan struct{}
	index uint64 // the read must see the log applied up to here
	err   error
}

func (r *indexRead) resolve(index uint64, err error) {
	r.index, r.err = index, err
	close(r.done)
}

// readQueue batches reads, so that all reads of one round of the Raft loop share one ReadIndex
// request. Raft loop owner only.
type readQueue struct {
	waiting []*indexRead
	asked   map[uint64][]*indexRead
	serial  uint64
}

func (q *readQueue) init() { q.asked = map[uint64][]*indexRead{} }

func (q *readQueue) answer(rs raft.ReadState) {
	serial := binary.LittleEndian.Uint64(rs.RequestCtx)
	for _, r := range q.asked[serial] {
		r.resolve(rs.Index, nil)
	}
	delete(q.asked, serial)
}

func (q *readQueue) abandon() {
	for _, r := range q.waiting {
		r.resolve(0, ErrNotPrimary)
	}
	q.waiting = nil
	for serial, rs := range q.asked {
		for _, r := range rs {
			r.resolve(0, ErrNotPrimary)
		}
		delete(q.asked, serial)
	}
}

// askReads issues one ReadIndex request for all reads that arrived in this round.
func (g *Group) askReads() {
	q := &g.reads
	if len(q.waiting) == 0 {
		return
	}
	if !g.Leads() {
		q.abandon()
		return
	}
	q.serial++
	q.asked[q.serial] = q.waiting
	q.waiting = nil
	g.raft.ReadIndex(binary.LittleEndian.AppendUint64(nil, q.serial))
}

// readIndex returns once every entry that was acknowledged before the call is applied locally. The
// error is ctx.Err() or ErrNotPrimary.
func (g *Group) readIndex(ctx context.Context, v *View) error {
	r := &indexRead{done: make(chan struct{})}
	g.post(event{read: r})
	select {
	case <-r.done: // answered, or abandoned when this leadership ends
	case <-ctx.Done():
		return ctx.Err()
	}
	if r.err != nil {
		return r.err
	}
	return g.awaitAppliedInView(ctx, v, r.index)
}

// awaitAppliedInView waits until index is applied locally. It returns ctx.Err() if ctx ends first, and
// ErrNotPrimary if the view v ends first.
func (g *Group) awaitAppliedInView(ctx context.Context, v *View, index uint64) error {
	if g.applied.get() >= index {
		return nil
	}
	both, cancel := v.Within(ctx)
	defer cancel()
	err := g.applied.wait(both, index)
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// queryAsLeader serves a read on the leader. It checks the lease after reading the data, because a lease
// that is valid then was valid during the whole read. Without a valid lease, it repeats the read
// after a ReadIndex round. With Options.ConfirmReads, it reads only after a ReadIndex round.
func (g *Group) queryAsLeader(ctx context.Context, op *volume.Op, res *volume.Result) error {
	v := g.view.Load()
	if v.Leader != g.self {
		return ErrNotPrimary
	}
	// Entries of earlier terms are certain to be applied only once this term's first entry is.
	if err := g.awaitAppliedInView(ctx, v, v.readyAt); err != nil {
		return err
	}
	g.count.reads.Add(1)
	if !g.opt.ConfirmReads {
		if err := g.queryLocal(ctx, op, res); err != nil || v.leased(g.opt.Clock()) && g.view.Load() == v {
			return err
		}
		g.count.leaseMisses.Add(1)
	}
	if err := g.readIndex(ctx, v); err != nil {
		return err
	}
	return g.queryLocal(ctx, op, res)
}

// badBlock returns the *volume.BadBlock in err's chain, which reports damaged data, or nil.
func badBlock(err error) *volume.BadBlock {
	bad, _ := errors.AsType[*volume.BadBlock](err)
	return bad
}

// queryLocal runs a query against the local replica, without checking that the replica is current.
// Damaged blocks are repaired first. If that is impossible, the leader answers EIO.
func (g *Group) queryLocal(ctx context.Context, op *volume.Op, res *volume.Result) error {
	if g.opt.OwnDisk && op.Kind.ReadsData() {
		return g.queryOwnDisk(ctx, op, res)
	}
	return g.queryVolume(op, res, func(bad *volume.BadBlock) error { return g.repairBlock(ctx, bad) })
}

// queryVolume is queryLocal in the calling goroutine.
func (g *Group) queryVolume(op *volume.Op, res *volume.Result, repair func(*volume.BadBlock) error) error {
	if op.Kind.ReadsData() {
		if !g.tryBeginObjectRead() {
			return ErrNotPrimary
		}
		defer g.endObjectRead()
		g.opt.DiskHealth.Reads.Add(1)
		defer g.opt.DiskHealth.Reads.Add(-1)
	}
	r, err := g.Volume.Query(op)
	for bad := badBlock(err); bad != nil; bad = badBlock(err) {
		switch err := repair(bad); {
		case err == nil:
		case badBlock(err) != nil && g.view.Load().Leader == g.self:
			*res = volume.Result{Err: volume.EIO}
			return nil
		default:
			return ErrNotPrimary
		}
		r, err = g.Volume.Query(op)
	}
	if err != nil {
		g.Fail(err)
		return ErrNotPrimary
	}
	*res = r
	if op.Kind == volume.FSStat && r.Err == volume.OK {
		g.space.addFreeSpace(&res.Space)
	}
	return nil
}
