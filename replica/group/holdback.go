package group

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/volume"
)

// A follower that is short of space rejects ("holds back") entries that need space, and leaves them
// to the other members. But an entry that no majority accepts would block all later entries,
// including a deletion that would free space. So the follower accepts an entry anyway if it is
// still uncommitted after askAgain. By then the leader has stopped accepting such entries, which
// bounds them to Options.UnderWayBytes.

// rejectedEntries tracks the entries that a member has rejected for lack of space. Times are by the
// group's clock.
type rejectedEntries struct {
	first  uint64        // index of the first rejected entry; 0 if none
	since  time.Duration // when that entry was first rejected
	silent time.Duration // until when the member ignores appends that follow that entry
	needed time.Duration // until when the member accepts uncommitted entries anyway
}

// askAgain is how long a member ignores the appends that follow a rejected entry. After that it
// responds, and the leader resends the entry. The entry may have been replaced meanwhile, or it may
// only have seemed to need space because an earlier entry was not applied yet.
const askAgain = time.Second

// isShort reports whether a node with the free space own must reject entries that need space.
func (g *Group) isShort(own FreeSpace) bool {
	return own.Bytes() < g.opt.ReserveBytes/2 || own&NoWrites != 0
}

// holdsBack reports whether this member drops m because it has no space for the contents. It sends
// no response, as if m had been lost, because a response would make the leader resend the same
// message immediately. Only the owner of the Raft loop may call it.
func (g *Group) holdsBack(m *raftpb.Message) bool {
	if g.Volume == nil {
		return false
	}
	own := g.ownFreeSpace()
	if !g.isShort(own) && own&LastFiles == 0 {
		g.rejectedEntries = rejectedEntries{}
		return false
	}
	if m.GetType() == raftpb.MsgSnap {
		g.freeAheadSoon()
		return true
	}
	now := g.opt.Clock()
	// If m follows the rejected entry, drop it during the silent period. After that, Raft gets it
	// and rejects it.
	if g.rejectedEntries.first != 0 && m.GetIndex() >= g.rejectedEntries.first {
		return now < g.rejectedEntries.silent
	}
	for _, e := range m.GetEntries() {
		index := e.GetIndex()
		if e.GetType() != raftpb.EntryNormal || index <= g.applied.get() || !g.lacksSpaceFor(e.GetData(), own) {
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

// isNeeded reports whether this member must accept the uncommitted entry rejectedEntries.first
// despite the lack of space.
func (g *Group) isNeeded(now time.Duration) bool {
	if now-g.rejectedEntries.since >= askAgain {
		g.rejectedEntries.needed = now + askAgain
	}
	return now < g.rejectedEntries.needed && !g.Volume.OverflowFull()
}

// lacksSpaceFor reports whether an entry needs space or inodes that this node must keep in reserve.
// own is the node's free space.
func (g *Group) lacksSpaceFor(entry []byte, own FreeSpace) bool {
	if len(entry) == 0 {
		return false
	}
	var op volume.Op
	if err := op.Decode(entry); err != nil || g.Volume.Answered(op.ID) {
		// Apply reports an entry that cannot be decoded. A duplicate request gets its cached reply
		// and needs no space.
		return false
	}
	if op.Kind == volume.Write && own&NoWrites != 0 {
		return true
	}
	bytes, file := g.Volume.SpaceNeeded(&op)
	return bytes > 0 && own.usableBytes() < g.opt.ReserveBytes/2 || file && own&LastFiles != 0
}
