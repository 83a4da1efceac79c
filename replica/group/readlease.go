package group

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"trinas/replica/volume"
)

// This file is the leader's side of read leases, which identifiers call grants.
//
// While a follower holds a read lease, it may serve reads of images that only its own node may
// write (followerread.go). A read lease names an applied index that covers every write acknowledged
// so far. It also promises that, until it expires, no fence changes in a way that lets another node
// write an image that the holder reads. So activating an image that is active on another node waits
// until that node's read lease has expired, and no new read leases are issued in the meantime.
//
// The node that changes a fence does not wait for its own read lease, because it tracks its own
// changes (RecentWrites).

// grantTime is the duration of a read lease. The holder counts it from when it sent the request,
// and subtracts driftMargin. The leader counts it from when it received the request.
const grantTime = 300 * time.Millisecond

// grantedReadLeases tracks the read leases that a leader has issued.
type grantedReadLeases struct {
	mu       sync.Mutex
	changing int                      // fence changes that are waiting or not applied yet
	until    map[uint64]time.Duration // expiry of each node's read lease, on the group's clock
	before   time.Duration            // latest expiry of any read lease from an earlier leader
}

// lead resets the state for a new leadership. The previous leader issued read leases only while it
// held the leader lease, so all of them were issued before now.
func (s *grantedReadLeases) lead(now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.until = now+grantTime, map[uint64]time.Duration{}
}

// give records a read lease for node. It returns false if a fence change is pending.
func (s *grantedReadLeases) give(node uint64, now time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changing > 0 || s.until == nil {
		return false
	}
	s.until[node] = now + grantTime
	return true
}

// begin registers a fence change. No read leases are issued until end is called. alone reports that
// no other fence change is in flight.
func (s *grantedReadLeases) begin() (alone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changing++
	return s.changing == 1
}

func (s *grantedReadLeases) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changing--
}

// last returns the latest expiry of any read lease that a node selected by concerns may hold.
func (s *grantedReadLeases) last(concerns func(node uint64) bool) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.before
	for node, until := range s.until {
		if concerns(node) {
			last = max(last, until)
		}
	}
	return last
}

// awaitGrants waits until the read leases that conflict with op, a fence change, have expired. op
// may then be proposed, but only in the returned leadership v. The caller must call done once the
// outcome is known. If ctx or the leadership ends during the wait, the error is ErrNotSent.
func (g *Group) awaitGrants(ctx context.Context, op *volume.Op) (v *View, done func(), err error) {
	v = g.view.Load()
	alone := g.grantedReadLeases.begin()
	err = g.awaitAppliedInView(ctx, v, v.readyAt)
	others := g.activations.otherWriters(op)
	concerns := func(node uint64) bool {
		// If another fence change is in flight, the resulting writers are not known yet, so wait
		// for all other nodes.
		return node != uint64(op.Node) && (!alone || slices.Contains(others, uint16(node)))
	}
	for err == nil && (!alone || len(others) > 0) {
		left := g.grantedReadLeases.last(concerns) - g.opt.Clock()
		if left <= 0 {
			break
		}
		select {
		case <-time.After(left):
		case <-v.ended():
			err = ErrNotSent
		case <-ctx.Done():
			err = ErrNotSent
		}
	}
	if err != nil {
		g.grantedReadLeases.end()
		return nil, nil, ErrNotSent
	}
	return v, g.grantedReadLeases.end, nil
}

// answerGrant answers a follower's request for a read lease.
func (g *Group) answerGrant(from uint64, reply []byte) []byte {
	index, ok := g.grant(from)
	if !ok {
		return appendHead(reply, statusNotPrimary, g.Leader())
	}
	g.post(event{call: func() {
		// An idle leader sends fewer heartbeats and would have no leader lease most of the time.
		g.idle = 0
		// The follower can use the read lease only once it has applied the entry at index.
		g.sendCommits()
	}})
	return binary.LittleEndian.AppendUint64(appendHead(reply, statusDone, g.self), index)
}

// grant issues a read lease to node for grantTime from now. The node may use it once it has applied
// the entry at index. As for a read, the leader lease is checked last: it proves that every write
// acknowledged until then was acknowledged by this leader.
func (g *Group) grant(node uint64) (index uint64, ok bool) {
	v := g.view.Load()
	if !g.Serves(v) || g.opt.ConfirmReads || !g.host.KnowGrants() || !g.grantedReadLeases.give(node, g.opt.Clock()) {
		return 0, false
	}
	index = g.applied.get()
	return index, v.leased(g.opt.Clock()) && g.view.Load() == v
}
