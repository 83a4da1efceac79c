package group

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
)

// A secondary that is short of space leaves the entries that need some to the others. But an entry that no majority takes would block all
// behind it, also the deletion that frees space. So one that is still not committed after askAgain is taken all the same. The primary has
// stopped accepting such entries by then, which bounds them to Options.UnderWayBytes.

// rejectedEntries is what a member has not taken for lack of space. Times are by the group's clock.
type rejectedEntries struct {
	first  uint64        // the first such entry; 0: none
	since  time.Duration // when that was first held back
	silent time.Duration // until when the member does not answer to the entries behind it
	needed time.Duration // until when it takes entries that are not committed
}

// askAgain is how long a member says nothing to what follows an entry that it has not taken. Then it does, and the primary sends that
// one again: it may have been replaced, or taken for one that needs room since something before it was not applied yet.
const askAgain = time.Second

// isShort reports whether a node with own left has no space for entries that need some.
func (g *Group) isShort(own FreeSpace) bool {
	return own.Bytes() < g.opt.ReserveBytes/2 || own&NoWrites != 0
}

// holdsBack reports whether this member does not take what m brings, since it has no room for it. It says nothing then, as if m
// had been lost: an answer would have the primary send the same again at once. Baton holder only.
func (g *Group) holdsBack(m *raftpb.Message) bool {
	if g.Volume == nil {
		return false
	}
	own := g.ownRoom()
	if !g.isShort(own) && own&LastFiles == 0 {
		g.rejectedEntries = rejectedEntries{}
		return false
	}
	if m.GetType() == raftpb.MsgSnap {
		g.freeAheadSoon()
		return true
	}
	now := g.opt.Clock()
	if g.rejectedEntries.first != 0 && m.GetIndex() >= g.rejectedEntries.first { // it follows what is missing here
		return now < g.rejectedEntries.silent // else Raft refuses it
	}
	for _, e := range m.GetEntries() {
		index := e.GetIndex()
		if e.GetType() != raftpb.EntryNormal || index <= g.applied.get() || !g.lacksRoomFor(e.GetData(), own) {
			continue
		}
		if index != g.rejectedEntries.first {
			g.rejectedEntries.first, g.rejectedEntries.since = index, now
		}
		if index <= m.GetCommit() {
			g.freeAheadSoon()
		} else if g.isNeeded(now) {
			continue
		}
		g.rejectedEntries.silent = now + askAgain
		return true
	}
	g.rejectedEntries.first = 0
	return false
}

// isNeeded reports whether this member is to take the entry missed.first, which is not committed.
func (g *Group) isNeeded(now time.Duration) bool {
	if now-g.rejectedEntries.since >= askAgain {
		g.rejectedEntries.needed = now + askAgain
	}
	return now < g.rejectedEntries.needed && !g.Volume.OverflowFull()
}

// lacksRoomFor reports whether an entry needs what this node, which has own left, keeps for the rest.
func (g *Group) lacksRoomFor(entry []byte, own FreeSpace) bool {
	if len(entry) == 0 {
		return false
	}
	var op volume.Op
	if err := op.Decode(entry); err != nil || g.Volume.Answered(op.ID) {
		return false // who applies it says so; it gets its first answer
	}
	if op.Kind == volume.Write && own&NoWrites != 0 {
		return true
	}
	bytes, file := g.Volume.SpaceNeeded(&op)
	return bytes > 0 && own.Bytes() < g.opt.ReserveBytes/2 || file && own&LastFiles != 0
}
