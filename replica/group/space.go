package group

import (
	"context"
	"time"

	"go.etcd.io/raft/v3/quorum"

	"trinas/replica/volume"
)

// FreeSpace is what a node's disk can still take: free bytes, which are a multiple of the disk's blocks, and flags in their lowest bits.
// So it travels with answers to heartbeats (transport.Message.Free), where older nodes have the bytes alone,
// and 1 for none. The flags are in these bits because nodes of the first release refuse frames with fields that
// they do not know.
type FreeSpace uint64

const (
	FewFiles  FreeSpace = 1 << iota // no more inodes than the reserve are free, or the tables have the memory that they may have
	LastFiles                       // half of that reserve
	HoldsBack                       // the node takes no entries that it has no room for; an older one takes all, and fails
	NoWrites                        // the node has no space even for overwrites; an older one takes this bit for 8 bytes
	RoomFlags = FewFiles | LastFiles | HoldsBack | NoWrites
)

func (r FreeSpace) Bytes() uint64 { return uint64(r &^ RoomFlags) }

// beyond is what is left of free bytes beyond a reserve.
func beyond(free, reserve uint64) uint64 { return free - min(free, reserve) }

// hasRoom reports whether the volume can take op, of which the primary is asked.
func (g *Group) hasRoom(op *volume.Op) bool {
	if !g.hasLogRoom(op) {
		return false
	}
	free, files := g.FreeBytesLeft(), g.filesLeft()
	if free >= uint64(max(len(op.Data), blockBytes)) && files {
		return true
	}
	bytes, file := g.Volume.SpaceNeeded(op)
	return free >= bytes && (files || !file)
}

// hasLogRoom reports whether there is space for the data in op's entry, wherever that goes in the volume. A merge is how a deleted
// snapshot frees space, so it continues for longer than writes do.
func (g *Group) hasLogRoom(op *volume.Op) bool {
	switch op.Kind {
	case volume.Write:
		return g.takesWrites()
	case volume.Merge:
		return !g.wal.Cramped() && g.Volume.Overflow() < g.opt.UnderWayBytes
	}
	return true
}

// takesWrites reports whether this primary and a majority have space for overwrites.
func (g *Group) takesWrites() bool { return (g.ownRoom()|FreeSpace(g.majority.Load()))&NoWrites == 0 }

// ownRoom is Host.Room, with what has happened since the node last measured.
func (g *Group) ownRoom() FreeSpace {
	if g.wal.Cramped() || g.Volume.Overflow() > 0 {
		return g.host.Room() | NoWrites
	}
	return g.host.Room()
}

// A lack of space for overwrites often ends with the next checkpoint or hand-over. A guest that hears ENOSPC is paused, so writes wait
// first, until the lack has lasted writePatience.
const (
	writePatience = 5 * time.Second
	roomPoll      = 50 * time.Millisecond
)

// awaitWrites returns when the volume takes writes, or has not for writePatience. ErrNotSent: this member leads no more, or ctx has ended.
func (g *Group) awaitWrites(ctx context.Context) error {
	for v := g.view.Load(); !g.takesWrites(); {
		now := int64(max(g.opt.Clock(), 1))
		g.noWritesSince.CompareAndSwap(0, now)
		if since := g.noWritesSince.Load(); since != 0 && time.Duration(now-since) >= writePatience {
			return nil
		}
		select {
		case <-time.After(roomPoll):
		case <-v.ended():
			return ErrNotSent
		case <-ctx.Done():
			return ErrNotSent
		}
	}
	return nil
}

// blockBytes is the least that something new takes of a disk.
const blockBytes = 4096

// FreeBytesLeft is how much can still be written to the volume: what a majority of its replicas has room for beyond the reserve. A
// primary that is full, and has found nobody to hand over to, takes nothing.
func (g *Group) FreeBytesLeft() uint64 {
	if own := g.host.Room(); own.Bytes() < g.opt.ReserveBytes/2 || (own|FreeSpace(g.majority.Load()))&NoWrites != 0 {
		return 0
	}
	return beyond(FreeSpace(g.majority.Load()).Bytes(), g.opt.ReserveBytes)
}

// filesLeft is the same for files.
func (g *Group) filesLeft() bool {
	return FreeSpace(g.majority.Load())&FewFiles == 0 && g.host.Room()&LastFiles == 0
}

// noteRoom remembers what a replica's disk can still take. Baton holder only.
func (g *Group) noteRoom(node uint64, r FreeSpace) {
	if r != 0 && g.rooms[node] != r { // 0: not told
		g.rooms[node] = r
		g.findRoom()
	}
}

// dropRooms forgets the room of nodes that are out of touch, or have answered nothing for as long as an election waits. Baton
// holder only.
func (g *Group) dropRooms(now time.Duration) {
	for node := range g.rooms {
		if !g.net.Connected(node) || now-g.lease.answeredAt(node) > g.election {
			delete(g.rooms, node)
		}
	}
	g.findRoom()
}

// figureOf is a figure of each voter, to find the highest that a majority reaches (quorum.AckedIndexer).
type figureOf func(node uint64) uint64

func (f figureOf) AckedIndex(node uint64) (quorum.Index, bool) { return quorum.Index(f(node)), true }

// findRoom finds what a majority of the voters has room for, and every node of an older version, which would fail. Where no majority
// answers, that is an outage: nobody is told that a disk is full, and requests wait for the others. Baton holder only.
func (g *Group) findRoom() {
	own := g.host.Room()
	answers := func(node uint64) bool {
		_, told := g.rooms[node]
		if g.host.IsWitness(node) {
			return true // it tells no room, and limits none
		}
		return told || node == g.self || g.lease.answeredAt(node) == 0 && g.net.Connected(node) // it tells with its first answer
	}
	lost := FewFiles | NoWrites
	if g.lease.voters.CommittedIndex(figureOf(func(node uint64) uint64 {
		if answers(node) {
			return 1
		}
		return 0
	})) == 0 {
		lost = own
	}
	roomOf := func(node uint64) FreeSpace {
		if r, told := g.rooms[node]; told {
			return r
		}
		if g.host.IsWitness(node) {
			return g.leastRoom(own)
		}
		if answers(node) {
			return own
		}
		return lost
	}
	free := uint64(g.lease.voters.CommittedIndex(figureOf(func(node uint64) uint64 { return roomOf(node).Bytes() })))
	for _, r := range g.rooms {
		if r&HoldsBack == 0 {
			free = min(free, r.Bytes())
		}
	}
	all := FreeSpace(free) &^ RoomFlags
	for _, lack := range [...]FreeSpace{FewFiles, NoWrites} {
		if g.lease.voters.CommittedIndex(figureOf(func(node uint64) uint64 { return uint64(^roomOf(node) & lack) })) == 0 {
			all |= lack
		}
	}
	g.majority.Store(uint64(all))
	if (all|own)&NoWrites == 0 {
		g.noWritesSince.Store(0)
	}
}

// leastRoom is what every voter with data that answers has room for. A witness counts as having that, so that no copy is given up for room.
func (g *Group) leastRoom(own FreeSpace) FreeSpace {
	least, voters := own, g.lease.voters.IDs()
	for node, r := range g.rooms {
		if _, votes := voters[node]; votes {
			least = FreeSpace(min(least.Bytes(), r.Bytes())) | (least|r)&RoomFlags
		}
	}
	return least
}

// HasFreeSpace reports whether a member has told that it has room, and a log that is not slow. Baton holder only.
func (g *Group) HasFreeSpace(node uint64) bool { return g.Fast(node) && g.isAmple(g.rooms[node]) }

// isAmple reports whether a node with r left lacks nothing.
func (g *Group) isAmple(r FreeSpace) bool {
	return r.Bytes() >= g.opt.ReserveBytes && r&(FewFiles|NoWrites) == 0
}

// Writable is Roomy for a primary that has no space even for overwrites: the member has that. Baton holder only.
func (g *Group) Writable(node uint64) bool {
	r := g.rooms[node]
	return g.Fast(node) && r&(HoldsBack|NoWrites) == HoldsBack
}
