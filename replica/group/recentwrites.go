package group

import (
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// RecentWrites tracks this node's recent changes to all volumes, because a follower read
// (followerread.go) might not see them. A change blocks follower reads until it is answered, and
// after that until a read lease that was requested later is in use. This suffices because a read
// lease covers all changes that were answered before it was requested.
//
// Changes are tracked per extent. A deallocation larger than one extent is tracked per file, and a
// change to anything other than file data is tracked per volume. These keys are hashed into a fixed
// number of slots (places). A collision only sends a read to the leader unnecessarily.
type RecentWrites struct {
	since  time.Duration // when the node started, on its own clock
	asked  atomic.Uint64 // number of read leases requested so far
	places [1 << changeBits]writeSlot
}

// NewChanges returns the RecentWrites for a node that starts at time now.
func NewChanges(now time.Duration) *RecentWrites { return &RecentWrites{since: now} }

// changeBits sizes the table: 16,384 slots of 16 bytes. If a guest writes to a thousand extents
// between two read leases, one read in 16 has a collision.
const changeBits = 14

// lateTime is how long an unanswered request to a leader is assumed to remain able to execute. The
// request may be waiting in the memory of a host that was frozen, or be queued behind others. A
// node also serves no follower reads for this long after it starts, because it does not know which
// requests it sent before the restart.
const lateTime = 10 * time.Second

// writeSlot is a hash slot that tracks the changes to the extents that map to it.
type writeSlot struct {
	open  atomic.Int64  // number of changes in flight
	ended atomic.Uint64 // value of RecentWrites.asked when the last change was answered
}

// Change is a handle for a change in flight.
type Change struct {
	of     *RecentWrites
	places [2]*writeSlot // a range of up to one extent's size touches at most two extents
}

// whole is the extent number that stands for a whole file or, with file 0, a whole volume.
const whole = ^uint64(0)

func (c *RecentWrites) place(vol, file, extent uint64) *writeSlot {
	const odd = 0x9e3779b97f4a7c15 // 2^64 / golden ratio: maps adjacent keys to distant slots
	return &c.places[((vol*odd+file)*odd+extent)*odd>>(64-changeBits)]
}

// touched returns the slots for the byte range [from, to) of a file.
func (c *RecentWrites) touched(vol uint64, file volume.FileID, from, to uint64) (p [2]*writeSlot) {
	if from < to {
		p[0] = c.place(vol, uint64(file), from/volume.ExtentBytes)
		if last := (to - 1) / volume.ExtentBytes; last != from/volume.ExtentBytes {
			p[1] = c.place(vol, uint64(file), last)
		}
	}
	return p
}

// Begin records a change. It must be called before the change is sent anywhere.
func (c *RecentWrites) Begin(vol volume.ID, op *volume.Op) Change {
	ch := Change{of: c}
	switch size := max(uint64(len(op.Data)), uint64(op.Count)); {
	case op.Kind != volume.Write && op.Kind != volume.Deallocate:
		ch.places[0] = c.place(uint64(vol), 0, whole)
	case size > volume.ExtentBytes:
		ch.places[0] = c.place(uint64(vol), uint64(op.File), whole)
	default:
		ch.places = c.touched(uint64(vol), op.File, op.Offset, op.Offset+size)
	}
	for _, p := range ch.places {
		if p != nil {
			p.open.Add(1)
		}
	}
	return ch
}

// NoteUnknownChanges records that unanswered changes of any data may be in flight, as after a start.
func (c *RecentWrites) NoteUnknownChanges() {
	for i := range c.places {
		c.places[i].open.Add(1)
	}
	time.AfterFunc(lateTime, func() {
		for i := range c.places {
			c.places[i].end(&c.asked)
		}
	})
}

// End records that a change was answered or abandoned. late means that an attempt was sent and
// never answered, in which case the change stays in flight for another lateTime.
func (ch Change) End(late bool) {
	if late {
		time.AfterFunc(lateTime, func() { ch.End(false) })
		return
	}
	for _, p := range ch.places {
		if p != nil {
			p.end(&ch.of.asked)
		}
	}
}

func (p *writeSlot) end(asked *atomic.Uint64) {
	for {
		before, now := p.ended.Load(), asked.Load()
		if before >= now || p.ended.CompareAndSwap(before, now) {
			break
		}
	}
	p.open.Add(-1) // must come last: a reader that sees open == 0 must also see the new ended
}

// ask returns the sequence number for a read lease that is about to be requested.
func (c *RecentWrites) ask() uint64 { return c.asked.Add(1) }

// coveredByLease reports whether read lease number grant covers all of this node's changes to the data that
// op reads.
func (c *RecentWrites) coveredByLease(grant uint64, vol volume.ID, op *volume.Op) bool {
	p := c.touched(uint64(vol), op.File, op.Offset, op.Offset+min(uint64(op.Count), volume.MaxIOBytes))
	return c.place(uint64(vol), 0, whole).before(grant) && c.place(uint64(vol), uint64(op.File), whole).before(grant) &&
		p[0].before(grant) && p[1].before(grant)
}

// before reports whether all changes in this slot were answered before read lease number grant was
// requested.
func (p *writeSlot) before(grant uint64) bool {
	return p == nil || p.open.Load() == 0 && p.ended.Load() < grant
}
