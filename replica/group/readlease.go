package group

import (
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"trinas/replica/volume"
)

// A secondary may answer reads of images that its node alone may write (followerread.go) for as long as the primary grants it. A grant says up to
// which entry all is applied that anybody was told of, and promises that until its end no fence changes in such a way that somebody else
// may write what its holder reads. So whoever activates an image that is active on another node waits for that one's grant to end,
// and there are no new ones meanwhile.
//
// Who changes a fence needs no promise against itself: it notes what it changes (Changes).

// grantTime is how long a grant is good: for its holder from when it asked, less driftMargin, and for the primary from when it was asked.
const grantTime = 300 * time.Millisecond

// readLeases are what a primary has promised.
type readLeases struct {
	mu       sync.Mutex
	changing int                      // changes of fences that wait, or are not applied yet
	until    map[uint64]time.Duration // by node: the end of its grant, by the group's clock
	before   time.Duration            // the end of all that other primaries may have given
}

// lead begins a leadership. The primary before it gave grants only while it had a lease, hence before now.
func (s *readLeases) lead(now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.before, s.until = now+grantTime, map[uint64]time.Duration{}
}

// give promises a node that no fence changes; false: one is about to.
func (s *readLeases) give(node uint64, now time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changing > 0 || s.until == nil {
		return false
	}
	s.until[node] = now + grantTime
	return true
}

// begin announces a change of a fence: there are no new grants until end. alone: no other one is under way.
func (s *readLeases) begin() (alone bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changing++
	return s.changing == 1
}

func (s *readLeases) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.changing--
}

// last is when the last grant ends that one of these nodes may have.
func (s *readLeases) last(concerns func(node uint64) bool) time.Duration {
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

// awaitGrants returns when op, which changes a fence, may be proposed, in the leadership v alone, or when that has ended (ErrNotSent). done is to
// be called when the outcome is known.
func (g *Group) awaitGrants(op *volume.Op) (v *View, done func(), err error) {
	v = g.view.Load()
	alone := g.readLeases.begin()
	err = g.awaitUnder(g.ctx, v, v.readyAt)
	others := g.otherWriters(op)
	concerns := func(node uint64) bool {
		// What another change that is under way makes of the writers is not known yet.
		return node != uint64(op.Node) && (!alone || slices.Contains(others, uint16(node)))
	}
	for err == nil && (!alone || len(others) > 0) {
		left := g.readLeases.last(concerns) - g.opt.Clock()
		if left <= 0 {
			break
		}
		select {
		case <-time.After(left):
		case <-v.ended():
			err = ErrNotSent
		}
	}
	if err != nil {
		g.readLeases.end()
		return nil, nil, ErrNotSent
	}
	return v, g.readLeases.end, nil
}

// answerGrant answers a secondary that wants to read by itself, and has answered so many reads since it asked last.
func (g *Group) answerGrant(from, reads uint64, reply []byte) []byte {
	g.senders.note(from, reads)
	g.count.told.Add(reads)
	index, ok := g.grant(from)
	if !ok {
		return appendHead(reply, statusNotPrimary, g.Leader())
	}
	g.post(event{call: func() {
		g.idle = 0      // at rest it would have no lease most of the time
		g.sendCommits() // for the grant is of use only once all that it counts on is applied there
	}})
	return binary.LittleEndian.AppendUint64(appendHead(reply, statusDone, g.self), index)
}

// grant lets node read by itself for grantTime from now on, once it has applied the entry at index. The lease is checked last, as for a
// read: all that was acknowledged until then was acknowledged by this primary.
func (g *Group) grant(node uint64) (index uint64, ok bool) {
	v := g.view.Load()
	if !g.Serves(v) || g.opt.ConfirmReads || !g.host.KnowGrants() || !g.readLeases.give(node, g.opt.Clock()) {
		return 0, false
	}
	index = g.applied.get()
	return index, v.leased(g.opt.Clock()) && g.view.Load() == v
}
