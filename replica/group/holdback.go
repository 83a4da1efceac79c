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

// entryFilter applies that rule on a follower. Raft loop owner only.
type entryFilter struct {
	space         *spaceRules
	applied       *watermark
	freeAheadSoon func() // asks the applier to free what the leader has deleted
	rejected      rejectedEntries
}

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

// holdsBack reports whether this member drops m because it has no space for the contents. It sends
// no response, as if m had been lost, because a response would make the leader resend the same
// message immediately. Only the owner of the Raft loop may call it.
func (f *entryFilter) holdsBack(m *raftpb.Message) bool {
	if f.space.volume == nil {
		return false
	}
	own := f.space.own()
	if !f.space.isShort(own) && own&LastFiles == 0 {
		f.rejected = rejectedEntries{}
		return false
	}
	if m.GetType() == raftpb.MsgSnap {
		f.freeAheadSoon()
		return true
	}
	now := f.space.clock()
	// If m follows the rejected entry, drop it during the silent period. After that, Raft gets it
	// and rejects it.
	if f.rejected.first != 0 && m.GetIndex() >= f.rejected.first {
		return now < f.rejected.silent
	}
	for _, e := range m.GetEntries() {
		index := e.GetIndex()
		if e.GetType() != raftpb.EntryNormal || index <= f.applied.get() || !f.lacksSpaceFor(e.GetData(), own) {
			continue
		}
		if index != f.rejected.first {
			f.rejected.first, f.rejected.since = index, now
		}
		if index <= m.GetCommit() {
			f.freeAheadSoon()
		} else if f.isNeeded(now) {
			continue
		}
		f.rejected.silent = now + askAgain
		return true
	}
	f.rejected.first = 0
	return false
}

// isNeeded reports whether this member must accept the uncommitted entry rejected.first
// despite the lack of space.
func (f *entryFilter) isNeeded(now time.Duration) bool {
	if now-f.rejected.since >= askAgain {
		f.rejected.needed = now + askAgain
	}
	return now < f.rejected.needed && !f.space.volume.OverflowFull()
}

// lacksSpaceFor reports whether an entry needs space or inodes that this node must keep in reserve.
// own is the node's free space.
func (f *entryFilter) lacksSpaceFor(entry []byte, own FreeSpace) bool {
	if len(entry) == 0 {
		return false
	}
	var op volume.Op
	if err := op.Decode(entry); err != nil || f.space.volume.Answered(op.ID) {
		// Apply reports an entry that cannot be decoded. A duplicate request gets its cached reply
		// and needs no space.
		return false
	}
	if op.Kind == volume.Write && own&NoWrites != 0 {
		return true
	}
	bytes, file := f.space.volume.SpaceNeeded(&op)
	return bytes > 0 && own.usableBytes() < f.space.reserveBytes/2 || file && own&LastFiles != 0
}
