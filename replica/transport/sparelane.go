package transport

import (
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

// A connection is encrypted by one CPU core and decrypted by one, which limits it to less than the
// bandwidth of a fast network. A group whose entries wait behind another group's on the bulk lane
// therefore moves to a spare lane. Spare lanes are dialled when they are first needed.
//
// They are optional: PeerUp and PeerDown ignore them, and without its spare lane a group uses the bulk
// lane. At each such change its messages may overtake each other, or be lost. Raft tolerates both.

const (
	// backlogBytes is how much must be queued on the bulk lane before a group moves.
	backlogBytes = 256 << 10
	// spareRetry is the pause after a spare lane has failed.
	spareRetry = 10 * time.Second
)

// spares are a peer's spare lanes.
type spares struct {
	lanes [spareLanes]spareLane
	// byGroup holds, by group ID modulo its length, 1 + the index of a spare lane, or spareLanes + 1
	// for the bulk lane itself. 0 means that the group has never had to wait.
	byGroup  [64]atomic.Int32
	assigned atomic.Uint32 // counts assignments, which are round-robin
}

type spareLane struct {
	lane   lane
	queue  *raftQueue
	wanted chan struct{} // capacity 1: a group needs this lane
}

// choose returns the index of the spare lane for a group's next message, or -1 for the bulk lane.
func (s *spares) choose(group uint64, bulk *raftQueue) int {
	slot := &s.byGroup[group%uint64(len(s.byGroup))]
	if slot.Load() == 0 && bulk.holdsUp(group) {
		slot.CompareAndSwap(0, int32((s.assigned.Add(1)-1)%(spareLanes+1))+1)
	}
	n := int(slot.Load()) - 1
	if n < 0 || n == spareLanes {
		return -1
	}
	if !s.lanes[n].queue.isOpen() {
		signal(s.lanes[n].wanted)
		return -1
	}
	return n
}

// holdsUp reports whether a group's message would wait behind a backlog that ends with another group's.
func (q *raftQueue) holdsUp(group uint64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes >= backlogBytes && q.group != group
}

func (q *raftQueue) isOpen() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.c != nil
}

// runSpare connects a spare lane whenever it is wanted, until the peer is dropped.
func (p *peer) runSpare(s *spareLane) {
	for {
		select {
		case <-s.wanted:
		case <-p.ctx.Done():
			return
		}
		if bulk := p.links[bulkLane-1].conn.Load(); bulk != nil && bulk.version >= spareLaneVersion {
			err := p.carrySpare(s, bulk)
			p.log.Debug("a spare lane has ended", "address", bulk.addr, "err", err)
		}
		select {
		case <-time.After(spareRetry):
		case <-p.ctx.Done():
		}
	}
}

// carrySpare runs one connection. It leads to the same process as the bulk lane's connection and ends
// with that one, so it is covered by every check of the peer's identity and address.
func (p *peer) carrySpare(s *spareLane, bulk *conn) error {
	c, err := p.dial(p.ctx, bulk.addr, s.lane)
	if err != nil {
		return err
	}
	if c.instance.id != bulk.instance.id {
		c.fail(errors.New("the node has restarted"))
		return c.reason()
	}
	s.queue.open(c)
	defer s.queue.shut()
	var ending sync.WaitGroup
	ending.Go(func() { c.fail(s.queue.read(c)) })
	ending.Go(func() {
		select {
		case <-bulk.gone:
			c.fail(bulk.err)
		case <-c.gone:
		}
	})
	c.fail(s.queue.write(c))
	ending.Wait()
	return c.reason()
}
