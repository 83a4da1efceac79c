package group

import (
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// RecentWrites notes what a node changes, in all volumes: what it reads by itself (followerread.go) may lack that. A change counts as under way until
// it is answered, and then until a grant is used that was asked for afterwards, since a grant counts on all that was answered before.
//
// Notes are kept by extent; by file for holes of more than one; and by volume for changes of anything but bytes. There is a fixed number of
// places, which several of these may share: then a read asks the primary needlessly.
type RecentWrites struct {
	since  time.Duration // when the node started, by its clock
	asked  atomic.Uint64 // grants, so far
	places [1 << changeBits]place
}

// NewChanges is for a node that starts now.
func NewChanges(now time.Duration) *RecentWrites { return &RecentWrites{since: now} }

const changeBits = 14 // 16,384 places of 16 bytes: a guest that writes to a thousand extents between two grants shares one in 16 reads

// lateTime is how long something that was sent to a primary, and had no answer, may still be carried out: it waits in the memory of a
// host that stood still, or behind others. It is also how long a node that has started reads nothing by itself, for it does not know what
// it had sent before.
const lateTime = 10 * time.Second

// place is where changes of some extents are noted.
type place struct {
	open  atomic.Int64  // changes under way
	ended atomic.Uint64 // how many grants had been asked for when the last one was answered
}

// Change is one that is under way.
type Change struct {
	of     *RecentWrites
	places [2]*place // bytes of one extent's size are in two at most
}

// whole stands for all extents of a file, and with file 0 for all of a volume.
const whole = ^uint64(0)

func (c *RecentWrites) place(vol, file, extent uint64) *place {
	const odd = 0x9e3779b97f4a7c15 // 2^64 by the golden ratio: neighbours get places far from each other
	return &c.places[((vol*odd+file)*odd+extent)*odd>>(64-changeBits)]
}

// touched gives the places of bytes [from, to) of a file.
func (c *RecentWrites) touched(vol uint64, file volume.FileID, from, to uint64) (p [2]*place) {
	if from < to {
		p[0] = c.place(vol, uint64(file), from/volume.ExtentBytes)
		if last := (to - 1) / volume.ExtentBytes; last != from/volume.ExtentBytes {
			p[1] = c.place(vol, uint64(file), last)
		}
	}
	return p
}

// Begin notes a change before it is sent anywhere.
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

// End notes that a change is answered, or given up. late: something was sent that had no answer.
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

func (p *place) end(asked *atomic.Uint64) {
	for {
		before, now := p.ended.Load(), asked.Load()
		if before >= now || p.ended.CompareAndSwap(before, now) {
			break
		}
	}
	p.open.Add(-1) // not before: who sees none under way has to see when the last one ended
}

// ask gives the number of the grant that is about to be asked for.
func (c *RecentWrites) ask() uint64 { return c.asked.Add(1) }

// knows reports whether a grant counts on all that this node has changed of what op reads.
func (c *RecentWrites) knows(grant uint64, vol volume.ID, op *volume.Op) bool {
	p := c.touched(uint64(vol), op.File, op.Offset, op.Offset+min(uint64(op.Count), volume.MaxIOBytes))
	return c.place(uint64(vol), 0, whole).before(grant) && c.place(uint64(vol), uint64(op.File), whole).before(grant) &&
		p[0].before(grant) && p[1].before(grant)
}

// before reports whether all changes of a place were answered before a grant was asked for.
func (p *place) before(grant uint64) bool {
	return p == nil || p.open.Load() == 0 && p.ended.Load() < grant
}
