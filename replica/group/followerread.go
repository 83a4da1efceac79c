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

// A guest's reads need not go to the primary. Nobody but this node changes an image that it alone may write, and this node knows what it
// has changed. It must know for sure that it still is alone: by a grant of the primary (readlease.go). What then is here is what the primary
// has, unless a change was under way since the grant was asked for (Changes).
//
//	case                                                why no read is stale
//	the node is suspended while it reads                it looks at the clock afterwards
//	it writes what it reads, from another goroutine     it looks at its changes afterwards
//	another node activates the image                    the primary waits for the grant to end before it proposes that
//	that primary is lost                                the next one waits as long
//	the replica lags                                    a grant is of use once the entry is applied that it names
//	a resync changes objects ahead of the table         nobody reads meanwhile, nor until the table has caught up
//	the node restarts, and what it sent is on its way   it asks for no grant for lateTime
//
// What is looked at afterwards matters although the read began before: this replica may have applied what the primary has yet to apply,
// which another reader then finds there as it was.

const (
	nearAgain = grantTime / 3    // after a grant the next one is asked for, while reads come: each is in use until the next one can be
	nearOlder = 30 * time.Second // the same after a primary that does not know grants
)

// followerReads is what a member needs to read as a secondary.
type followerReads struct {
	grant  atomic.Pointer[readLease] // nil: there was none yet
	asking atomic.Bool
	again  atomic.Int64  // no grant is asked for before this moment of the group's clock
	last   atomic.Int64  // when the last read came
	untold atomic.Uint64 // reads that were answered here since the primary heard of some
}

// readLease is a grant as its holder has it. Never changed.
type readLease struct {
	number uint64        // Changes.ask
	until  time.Duration // by the group's clock
}

// FollowerRead answers a read from this node's own disk, as new as the primary's answer would be. False: that one is to be asked. There are no
// attributes in the result: other nodes change some of an image that they cannot write.
func (g *Group) FollowerRead(ctx context.Context, op *volume.Op, res *volume.Result) bool {
	n := &g.followerReads
	if op.Kind != volume.Read || g.opt.ConfirmReads {
		return false
	}
	grant := n.grant.Load() // before the fence is looked at, which is then as new as the grant
	if !g.Volume.IsSoleWriter(uint16(g.self), op.File, op.Gen) {
		return false
	}
	// The clock is a system call. Whether to try, the time of the last read tells well enough.
	read := g.covers(grant, op, time.Duration(n.last.Load())) && g.look(ctx, op, res) == nil
	now := g.opt.Clock()
	g.wantGrant(now)
	// At the file's end it matters whether that has moved, by a change of other bytes.
	if !read || res.Err != volume.OK || res.EOF || !g.covers(grant, op, now) {
		return false
	}
	res.Obj = volume.WCC{}
	n.untold.Add(1)
	g.count.near.Add(1)
	return true
}

// covers reports whether a grant is in force, and counts on all that this node has changed of what op reads.
func (g *Group) covers(grant *readLease, op *volume.Op, now time.Duration) bool {
	return grant != nil && now < grant.until && g.opt.Changes.knows(grant.number, volume.ID(g.ID), op)
}

// wantGrant is told that a read has come, and sees to it that there is a grant for the next ones. Reads that come more seldom than a grant
// lasts would find each one over.
func (g *Group) wantGrant(now time.Duration) {
	n := &g.followerReads
	often := int64(now)-n.last.Swap(int64(now)) < int64(grantTime)
	if !often || int64(now) < n.again.Load() || !n.asking.CompareAndSwap(false, true) {
		return
	}
	g.post(event{call: func() { g.stopped.Go(g.askGrant) }}) // not once the group is closed
}

// askGrant asks the primary for a grant, and has it used once all that it counts on is applied here. Until then the one before is.
func (g *Group) askGrant() {
	n := &g.followerReads
	defer n.asking.Store(false)
	ctx, cancel := context.WithTimeout(g.ctx, grantTime) // then it would be over
	defer cancel()
	grant := &readLease{number: g.opt.Changes.ask()}
	asked, reads := g.opt.Clock(), n.untold.Swap(0)
	grant.until = asked + grantTime - grantTime/driftMargin
	n.again.Store(int64(asked + nearAgain))

	call := binary.LittleEndian.AppendUint64([]byte{callGrant}, g.ID)
	answer, err := g.net.Call(ctx, g.Leader(), binary.LittleEndian.AppendUint64(call, reads))
	if err != nil {
		n.untold.Add(reads)
		if _, is := errors.AsType[*transport.RemoteError](err); is {
			n.again.Store(int64(asked + nearOlder))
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
