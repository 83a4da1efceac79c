package group

import (
	"cmp"
	"time"

	"go.etcd.io/raft/v3/quorum"

	"trinas/replica/volume"
)

// FreeSpace describes the free space on a node's disk. It holds the free bytes, which are a
// multiple of the disk's block size, and flags in the lowest bits. It is sent in this form in
// heartbeat responses (transport.Message.Free). Older nodes send only the bytes there, and 1 for a
// full disk. The flags share the field because nodes of the first release reject frames with
// unknown fields.
type FreeSpace uint64

const (
	// FewFiles means that the free inodes are below the reserve, or that the volumes' tables have
	// exceeded their memory limit.
	FewFiles FreeSpace = 1 << iota
	// LastFiles means that the free inodes are below half of the reserve.
	LastFiles
	// HoldsBack means that the node rejects entries for which it has no space. An older node
	// accepts all entries, and its replica then fails.
	HoldsBack
	// NoWrites means that the node has no space even for overwrites. It may still have free bytes,
	// if only its log device is full. An older node reads this bit as 8 free bytes.
	NoWrites
	FreeSpaceFlags = FewFiles | LastFiles | HoldsBack | NoWrites
)

func (r FreeSpace) Bytes() uint64 { return uint64(r &^ FreeSpaceFlags) }

// usableBytes returns the free bytes that writes can fill.
func (r FreeSpace) usableBytes() uint64 {
	if r&NoWrites != 0 {
		return 0
	}
	return r.Bytes()
}

// beyond returns the free bytes in excess of reserve, or 0.
func beyond(free, reserve uint64) uint64 { return free - min(free, reserve) }

// hasSpaceFor reports whether the volume has enough free space for op. It is called on the leader.
func (g *Group) hasSpaceFor(op *volume.Op) bool {
	if !g.hasLogSpace(op) {
		return false
	}
	free, files := g.FreeBytesLeft(), g.filesLeft()
	if free >= uint64(max(len(op.Data), blockBytes)) && files {
		return true
	}
	bytes, file := g.Volume.SpaceNeeded(op)
	return free >= bytes && (files || !file)
}

// hasLogSpace reports whether there is space for the data in op's log entry, regardless of where
// that data goes in the volume. Merges free the space of deleted snapshots, so they are still
// allowed when writes no longer are.
func (g *Group) hasLogSpace(op *volume.Op) bool {
	switch op.Kind {
	case volume.Write:
		return g.takesWrites()
	case volume.Merge:
		return !g.wal.Cramped() && g.Volume.Overflow() < g.opt.inFlightBytes()
	}
	return true
}

// takesWrites reports whether both this leader and a majority have space for overwrites.
func (g *Group) takesWrites() bool {
	return (g.ownFreeSpace()|FreeSpace(g.majority.Load()))&NoWrites == 0
}

// ownFreeSpace returns Host.Room, plus NoWrites if the log or the volume has run out of space since the
// node last measured.
func (g *Group) ownFreeSpace() FreeSpace {
	if g.wal.Cramped() || g.Volume.Overflow() > 0 {
		return g.hostFreeSpace() | NoWrites
	}
	return g.hostFreeSpace()
}

// A guest that receives ENOSPC is paused, so an operation waits while its shortage is likely to end.
const (
	// writePatience bounds a lack of space for overwrites. It often ends with the next checkpoint or
	// leadership transfer.
	writePatience = 5 * time.Second
	// releasePatience bounds how long one operation waits for the trash and restore points to give way.
	releasePatience = time.Minute
)

// expectsSpace reports whether an operation that lacks space should wait. until is 0 at the first call
// for an operation.
func (g *Group) expectsSpace(until *time.Duration) bool {
	now := max(g.opt.Clock(), 1)
	if !g.takesWrites() {
		g.noWritesSince.CompareAndSwap(0, int64(now))
		if since := time.Duration(g.noWritesSince.Load()); since == 0 || now-since < writePatience {
			return true
		}
	}
	*until = cmp.Or(*until, now+releasePatience)
	return now < *until && g.spareOf(g.majorityDataBytes.Load()) <= largestWriteBytes && g.host.MayRelease()
}

// largestWriteBytes is the most space that one write can take.
const largestWriteBytes = volume.MaxIOBytes + 2*blockBytes

// SpareBytes is like FreeBytesLeft, but ignores the shortages that are not the volume's own: a full log, a
// full disk on this node alone, and the absence of a member. It is called on the leader.
func (g *Group) SpareBytes() uint64 { return g.spareOf(g.completeDataBytes.Load()) }

// ShortfallBytes returns how much space must be freed before a write fits, if that is so only because a
// member is absent. Otherwise it returns 0. It is called on the leader.
func (g *Group) ShortfallBytes() uint64 {
	if g.SpareBytes() <= largestWriteBytes {
		return 0
	}
	return beyond(g.opt.ReserveBytes+largestWriteBytes+1, g.majorityDataBytes.Load())
}

// spareOf returns how much of the data disks' free space the volume may use.
func (g *Group) spareOf(freeBytes uint64) uint64 {
	spare := beyond(freeBytes, g.opt.ReserveBytes)
	if quota := g.host.Quota(); quota > 0 {
		return min(spare, beyond(quota, g.Volume.UsedBytes()))
	}
	return spare
}

// blockBytes is the smallest amount of disk space that an allocation takes.
const blockBytes = 4096

// FreeBytesLeft returns how many bytes can still be written to the volume: DiskBytesLeft, limited
// by its quota. Proposals in flight do not count as used yet, so the volume can exceed its quota by
// their size.
func (g *Group) FreeBytesLeft() uint64 {
	if quota := g.host.Quota(); quota > 0 {
		return min(g.DiskBytesLeft(), beyond(quota, g.Volume.UsedBytes()))
	}
	return g.DiskBytesLeft()
}

// addFreeSpace completes the result of FSStat, whose TotalBytes is the used space so far.
func (g *Group) addFreeSpace(s *volume.Space) {
	s.FreeBytes = g.DiskBytesLeft()
	if quota := g.host.Quota(); quota > 0 {
		s.FreeBytes = min(s.FreeBytes, beyond(quota, s.TotalBytes))
	}
	s.TotalBytes += s.FreeBytes
}

// DiskBytesLeft returns the free space beyond the reserve that a majority of the volume's replicas
// has. It returns 0 on a leader that is itself full and has found no member to hand over to.
func (g *Group) DiskBytesLeft() uint64 {
	if own := g.hostFreeSpace(); own.Bytes() < g.opt.ReserveBytes/2 || (own|FreeSpace(g.majority.Load()))&NoWrites != 0 {
		return 0
	}
	return beyond(FreeSpace(g.majority.Load()).Bytes(), g.opt.ReserveBytes)
}

// filesLeft reports whether a majority and this leader have enough free inodes for new files.
func (g *Group) filesLeft() bool {
	return FreeSpace(g.majority.Load())&FewFiles == 0 && g.hostFreeSpace()&LastFiles == 0
}

// noteFreeSpace records the free space that a replica reported. Raft loop owner only.
func (g *Group) noteFreeSpace(node uint64, r FreeSpace) {
	if m := g.member(node); r != 0 && m.leadership.freeSpace != r { // 0: not reported
		m.leadership.freeSpace = r
		g.updateQuorumSpace()
	}
}

// dropFreeSpaces forgets the free space of nodes that are unreachable or have not answered for an
// election timeout. Raft loop owner only.
func (g *Group) dropFreeSpaces(now time.Duration) {
	for node, m := range g.members {
		if m.leadership.freeSpace != 0 && (!g.net.Connected(node) || now-g.lease.answeredAt(node) > g.election) {
			m.leadership.freeSpace = 0
		}
	}
	g.updateQuorumSpace()
}

// voterValue adapts a per-voter value to quorum.AckedIndexer, to find the highest value that a
// majority reaches.
type voterValue func(node uint64) uint64

func (f voterValue) AckedIndex(node uint64) (quorum.Index, bool) { return quorum.Index(f(node)), true }

// updateQuorumSpace computes the free space that a majority of the voters has, and stores it in g.majority.
// Every node of an older version also limits the result, because its replica would fail on a full
// disk. If no majority responds, that is an outage and not a lack of space: clients are not told
// that a disk is full, and requests wait for the other members. Raft loop owner only.
func (g *Group) updateQuorumSpace() {
	own := g.hostFreeSpace()
	answers := func(node uint64) bool {
		told := g.member(node).leadership.freeSpace != 0
		if g.host.IsWitness(node) {
			return true // a witness reports no free space and imposes no limit
		}
		// A connected node that has not answered yet will report in its first response.
		return told || node == g.self || g.lease.answeredAt(node) == 0 && g.net.Connected(node)
	}
	lost := FewFiles | NoWrites
	if g.lease.voters.CommittedIndex(voterValue(func(node uint64) uint64 {
		if answers(node) {
			return 1
		}
		return 0
	})) == 0 {
		lost = own
	}
	freeSpaceOf := func(node uint64) FreeSpace {
		if r := g.member(node).leadership.freeSpace; r != 0 {
			return r
		}
		if g.host.IsWitness(node) {
			return g.leastFreeSpace(own)
		}
		if answers(node) {
			return own
		}
		return lost
	}
	ofMajority := func(bytes voterValue) uint64 {
		free := uint64(g.lease.voters.CommittedIndex(bytes))
		for _, m := range g.members {
			if r := m.leadership.freeSpace; r != 0 && r&HoldsBack == 0 {
				free = min(free, r.Bytes())
			}
		}
		return free
	}
	g.majorityDataBytes.Store(ofMajority(func(node uint64) uint64 { return freeSpaceOf(node).Bytes() }))
	g.completeDataBytes.Store(ofMajority(func(node uint64) uint64 {
		if !answers(node) {
			return g.mostFreeBytes(own)
		}
		return freeSpaceOf(node).Bytes()
	}))
	all := FreeSpace(ofMajority(func(node uint64) uint64 { return freeSpaceOf(node).usableBytes() })) &^ FreeSpaceFlags
	for _, lack := range [...]FreeSpace{FewFiles, NoWrites} {
		if g.lease.voters.CommittedIndex(voterValue(func(node uint64) uint64 { return uint64(^freeSpaceOf(node) & lack) })) == 0 {
			all |= lack
		}
	}
	g.majority.Store(uint64(all))
	if (all|own)&NoWrites == 0 {
		g.noWritesSince.Store(0)
	}
}

// leastFreeSpace returns the smallest free space among the responding voters that hold data. A witness
// counts as having this much, so that a lack of space never costs the volume a copy.
func (g *Group) leastFreeSpace(own FreeSpace) FreeSpace {
	least := own
	for node := range g.lease.voters.IDs() {
		if r := g.member(node).leadership.freeSpace; r != 0 {
			least = FreeSpace(min(least.Bytes(), r.Bytes())) | (least|r)&FreeSpaceFlags
		}
	}
	return least
}

// mostFreeBytes returns the largest free space among the responding members.
func (g *Group) mostFreeBytes(own FreeSpace) uint64 {
	most := own.Bytes()
	for _, m := range g.members {
		most = max(most, m.leadership.freeSpace.Bytes())
	}
	return most
}

// HasFreeSpace reports whether a member has reported enough free space and is Fast: its log is not
// slow and its link is good. Raft loop owner only.
func (g *Group) HasFreeSpace(node uint64) bool {
	return g.Fast(node) && g.isAmple(g.member(node).leadership.freeSpace)
}

// isAmple reports whether a node with free space r is short of neither bytes nor inodes.
func (g *Group) isAmple(r FreeSpace) bool {
	return r.Bytes() >= g.opt.ReserveBytes && r&(FewFiles|NoWrites) == 0
}

// Writable reports whether a member has a fast log, a healthy link and space for overwrites. A
// leader without space for overwrites uses it instead of HasFreeSpace to choose a successor. Raft
// loop owner only.
func (g *Group) Writable(node uint64) bool {
	r := g.member(node).leadership.freeSpace
	return g.Fast(node) && r&(HoldsBack|NoWrites) == HoldsBack
}
