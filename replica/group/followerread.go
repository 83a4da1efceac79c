package group

import (
	"context"
	"encoding/binary"
	"errors"
	"sync/atomic"
	"time"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file lets a follower serve a guest's reads from its own disk. If this node is the sole
// writer of an image, no other node changes the image, and this node knows its own changes. It must
// be certain that it is still the sole writer, which a read lease from the leader guarantees
// (readlease.go). The local data then equals the leader's, unless a write to it has been in flight
// since the lease was requested (RecentWrites).
//
//	case                                      why no read is stale
//	the node is suspended during the read     it checks the clock after reading
//	another goroutine writes the same range   it checks its recent writes after reading
//	another node activates the image          the leader waits for the read lease to expire
//	                                          before it proposes the activation
//	that leader is lost                       the next leader waits just as long
//	the replica lags                          a read lease is used only once the entry that it
//	                                          names is applied
//	a resync puts objects ahead of the table  reads are refused during the resync, and until
//	                                          the table has caught up
//	the node restarts with writes in flight   it requests no read lease for lateTime
//
// The checks after the read matter even though the read began earlier. This replica may have
// applied an entry that the leader has not applied yet, so a later reader could still get the old
// data from the leader.

const (
	// readLeaseRenewInterval is the interval between read lease requests while reads keep arriving. Each lease
	// stays in use until the next one is usable.
	readLeaseRenewInterval = grantTime / 3
	// readLeaseUnsupportedRetry replaces readLeaseRenewInterval after a request to a leader that does not support read leases.
	readLeaseUnsupportedRetry = 30 * time.Second
)

// followerReads is the state that a member needs to serve reads as a follower.
type followerReads struct {
	grant  atomic.Pointer[heldReadLease] // the latest read lease; nil if there has been none
	asking atomic.Bool
	again  atomic.Int64 // no read lease is requested before this time of the group's clock
	last   atomic.Int64 // when the last read arrived
}

// heldReadLease is a read lease as the follower holds it. It is immutable.
type heldReadLease struct {
	number uint64        // from RecentWrites.ask
	until  time.Duration // expiry, by the group's clock
}

// FollowerRead serves a read from this node's own disk. The data is as current as the leader's
// would be. If FollowerRead returns false, the caller must ask the leader. The result has no
// attributes, because other nodes can change some attributes of an image that they may not write.
func (g *Group) FollowerRead(ctx context.Context, op *volume.Op, res *volume.Result) bool {
	n := &g.followerReads
	if op.Kind != volume.Read || g.opt.ConfirmReads || g.opt.DiskHealth.IsImpaired() {
		return false
	}
	// Load the lease before checking the fence, so that the fence is at least as recent as the
	// lease.
	grant := n.grant.Load()
	if !g.Volume.IsSoleWriter(uint16(g.self), op.File, op.Gen) {
		return false
	}
	// Reading the clock is a system call. The time of the previous read is accurate enough to
	// decide whether to try.
	read := g.covers(grant, op, time.Duration(n.last.Load())) && g.queryLocal(ctx, op, res) == nil
	now := g.opt.Clock()
	g.wantGrant(now)
	// A read that reaches the end of the file goes to the leader, because a write to other bytes
	// may have moved the end.
	if !read || res.Err != volume.OK || res.EOF || !g.covers(grant, op, now) {
		return false
	}
	res.Obj = volume.WCC{}
	g.count.near.Add(1)
	return true
}

// covers reports whether the read lease is valid at now, and accounts for all of this node's writes
// to the range that op reads.
func (g *Group) covers(grant *heldReadLease, op *volume.Op, now time.Duration) bool {
	return grant != nil && now < grant.until && g.opt.Changes.coveredByLease(grant.number, volume.ID(g.ID), op)
}

// wantGrant records a read and, if needed, requests a read lease for the following ones. It
// requests none if reads are further apart than a lease lasts, because each lease would expire
// unused.
func (g *Group) wantGrant(now time.Duration) {
	n := &g.followerReads
	often := int64(now)-n.last.Swap(int64(now)) < int64(grantTime)
	if !often || int64(now) < n.again.Load() || !n.asking.CompareAndSwap(false, true) {
		return
	}
	// Going through post ensures that no goroutine starts once the group is closed.
	g.post(event{call: func() { g.stopped.Go(g.askGrant) }})
}

// askGrant requests a read lease from the leader, and installs it once the entry that it names is
// applied locally. The previous lease stays in use until then.
func (g *Group) askGrant() {
	n := &g.followerReads
	defer n.asking.Store(false)
	ctx, cancel := context.WithTimeout(g.ctx, grantTime) // the lease would have expired by then
	defer cancel()
	grant := &heldReadLease{number: g.opt.Changes.ask()}
	asked := g.opt.Clock()
	grant.until = asked + grantTime - grantTime/driftMargin
	n.again.Store(int64(asked + readLeaseRenewInterval))

	// A leader up to release 0.5.0 takes the number for reads that should attract it.
	answer, err := g.net.Call(ctx, g.Leader(), g.newCall(callGrant, 0))
	if err != nil {
		if _, is := errors.AsType[*transport.RemoteError](err); is {
			n.again.Store(int64(asked + readLeaseUnsupportedRetry))
		}
		return
	}
	if len(answer) < answerHeadBytes+8 || answer[0] != statusDone {
		return
	}
	if g.applied.wait(ctx, binary.LittleEndian.Uint64(answer[answerHeadBytes:])) == nil {
		n.grant.Store(grant)
	}
}
