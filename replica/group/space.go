package group

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/internal/lead"
	"trinas/replica/volume"
)

// spaceRules decides whether a volume has space for an operation. quorumspace.go derives the space of a
// majority from the members' reports.
type spaceRules struct {
	self          uint64
	reserveBytes  uint64
	inFlightBytes int64
	clock         func() time.Duration
	logIsFull     func() bool
	mayFree       func(node uint64) bool
	host          Host
	net           Network
	volume        *volume.Volume

	// Only the owner of the Raft loop may access these two.
	lease *leaseKeeper // knows the voters, and when they have answered
	// reported has the free space of the members that answer this leader. A full disk is not 0, because it has flags.
	reported map[uint64]FreeSpace
	// lastReported also has the members that no longer answer.
	lastReported map[uint64]FreeSpace

	majority atomic.Uint64 // as leader: the free space that a majority has
	// majorityDataBytes is the same for the data disks alone, whether or not the logs have space.
	majorityDataBytes atomic.Uint64
	// completeDataBytes is majorityDataBytes if each member whose space is unknown had plenty.
	completeDataBytes atomic.Uint64
	limitingNode      atomic.Uint64 // the member that has majorityDataBytes
	majorityMayFit    atomic.Bool   // see mayHaveAmpleMajority
	// shortSince is when an operation first met a shortage that writePatience bounds, or 0.
	shortSince atomic.Int64
	// full lists the voters whose pools are down to their reserve. sparingSince is when an operation first
	// waited for one of those although a majority had space, or 0.
	full         atomic.Pointer[[]fullMember]
	sparingSince atomic.Int64
}

type fullMember struct {
	node         uint64
	takesEntries bool
}

// measured returns this node's free space as of its last measurement.
func (s *spaceRules) measured() FreeSpace { return s.host.Room() }

// isAmple reports whether a node with free space r is short of neither bytes nor inodes.
func (s *spaceRules) isAmple(r FreeSpace) bool {
	return r.Bytes() >= s.reserveBytes && r&(FewFiles|NoWrites) == 0
}

// lackOf returns what free space r means for the ranking. The cluster's own state needs none.
func (s *spaceRules) lackOf(r FreeSpace) lead.Space {
	switch {
	case s.volume == nil || r == 0 || s.isAmple(r): // 0: not reported
		return lead.Ample
	case r&(HoldsBack|NoWrites) == HoldsBack:
		return lead.Full
	}
	return lead.NoWrites
}

// isShort reports whether a node with free space r must reject entries that need space.
func (s *spaceRules) isShort(r FreeSpace) bool {
	return r.Bytes() < s.reserveBytes/2 || r&NoWrites != 0
}

// missingBytes estimates how much space must be freed before this node accepts entries again.
func (s *spaceRules) missingBytes() uint64 {
	return max(beyond(s.reserveBytes/2, s.measured().usableBytes())+uint64(s.volume.Overflow()), leastFreeBytes)
}

// hasSpaceFor reports whether the volume has enough free space for op. It is called on the leader.
func (s *spaceRules) hasSpaceFor(op *volume.Op) bool {
	if !s.hasLogSpace(op) {
		return false
	}
	free, files := s.freeBytes(), s.filesLeft()
	if free >= uint64(max(len(op.Data), blockBytes)) && files {
		return true
	}
	bytes, file := s.volume.SpaceNeeded(op)
	return free >= bytes && (files || !file)
}

// hasLogSpace reports whether there is space for the data in op's log entry, regardless of where
// that data goes in the volume. Merges free the space of deleted snapshots, so they are still
// allowed when writes no longer are.
func (s *spaceRules) hasLogSpace(op *volume.Op) bool {
	switch op.Kind {
	case volume.Write:
		return s.takesWrites()
	case volume.Merge:
		return !s.logIsFull() && s.volume.Overflow() < s.inFlightBytes
	}
	return true
}

// takesWrites reports whether both this leader and a majority have space for overwrites.
func (s *spaceRules) takesWrites() bool {
	return (s.own()|FreeSpace(s.majority.Load()))&NoWrites == 0
}

// own returns the measured free space, plus NoWrites if the log or the volume has run out of space since the
// node last measured.
func (s *spaceRules) own() FreeSpace {
	if s.logIsFull() || s.volume.Overflow() > 0 {
		return s.measured() | NoWrites
	}
	return s.measured()
}

// A guest that receives ENOSPC is paused, so an operation waits while its shortage is likely to end.
const (
	// writePatience bounds a lack of space for overwrites, and a shortage that mayPass. It often ends with the next
	// checkpoint or leadership transfer.
	writePatience = 5 * time.Second
	// releasePatience bounds how long one operation waits for the trash and restore points to give way.
	releasePatience = time.Minute
	// sparingLimit bounds the wait for a member that a majority does not need. It is below the guests' usual timeout.
	sparingLimit = 25 * time.Second
)

// expectsSpace reports whether an operation that lacks space should wait. until is 0 at the first call
// for an operation.
func (s *spaceRules) expectsSpace(until *time.Duration) bool {
	now := max(s.clock(), 1)
	if !s.takesWrites() || s.mayPass() {
		s.shortSince.CompareAndSwap(0, int64(now))
		if since := time.Duration(s.shortSince.Load()); since == 0 || now-since < writePatience {
			return true
		}
	}
	*until = cmp.Or(*until, now+releasePatience)
	switch {
	case now >= *until:
		return false
	case s.isAtQuota():
		return s.host.MayRelease()
	}
	return s.isFull(s.majorityDataBytes.Load()) && slices.ContainsFunc(s.fullMembers(), func(m fullMember) bool { return s.mayFree(m.node) })
}

// sparesMember reports whether op should wait, because it would push a replica out of a pool in which space is being freed.
func (s *spaceRules) sparesMember(op *volume.Op) bool {
	full := s.fullMembers()
	if len(full) == 0 {
		return false
	}
	if bytes, _ := s.volume.SpaceNeeded(op); bytes == 0 {
		return false
	}
	now := max(s.clock(), 1)
	s.sparingSince.CompareAndSwap(0, int64(now))
	return now-time.Duration(s.sparingSince.Load()) < sparingLimit &&
		slices.ContainsFunc(full, func(m fullMember) bool { return m.takesEntries && s.mayFree(m.node) })
}

// mustWait reports whether op has to wait for space. until is as for expectsSpace.
func (s *spaceRules) mustWait(op *volume.Op, until *time.Duration) bool {
	if s.hasSpaceFor(op) {
		return s.sparesMember(op)
	}
	return s.expectsSpace(until)
}

func (s *spaceRules) isFull(freeBytes uint64) bool {
	return freeBytes <= s.reserveBytes+largestWriteBytes
}

func (s *spaceRules) isAtQuota() bool {
	quota := s.host.Quota()
	return quota > 0 && beyond(quota, s.volume.UsedBytes()) <= largestWriteBytes
}

func (s *spaceRules) fullMembers() []fullMember {
	if full := s.full.Load(); full != nil {
		return *full
	}
	return nil
}

// mayPass reports whether there is a shortage that a handover or the return of a member may end.
func (s *spaceRules) mayPass() bool {
	return s.majorityMayFit.Load() && (!s.isAmple(s.measured()) || !s.isAmple(FreeSpace(s.majority.Load())))
}

// largestWriteBytes is the most space that one write can take.
const largestWriteBytes = volume.MaxIOBytes + 2*blockBytes

// spareBytes returns how much of the data disks' free space the volume may use.
func (s *spaceRules) spareBytes() uint64 {
	spare := beyond(s.completeDataBytes.Load(), s.reserveBytes)
	if quota := s.host.Quota(); quota > 0 {
		return min(spare, beyond(quota, s.volume.UsedBytes()))
	}
	return spare
}

// blockBytes is the smallest amount of disk space that an allocation takes.
const blockBytes = 4096

func (s *spaceRules) freeBytes() uint64 {
	if quota := s.host.Quota(); quota > 0 {
		return min(s.diskBytes(), beyond(quota, s.volume.UsedBytes()))
	}
	return s.diskBytes()
}

// addFreeSpace completes the result of FSStat, whose TotalBytes is the used space so far.
func (s *spaceRules) addFreeSpace(stat *volume.Space) {
	stat.FreeBytes = s.diskBytes()
	if quota := s.host.Quota(); quota > 0 {
		stat.FreeBytes = min(stat.FreeBytes, beyond(quota, stat.TotalBytes))
	}
	stat.TotalBytes += stat.FreeBytes
}

func (s *spaceRules) diskBytes() uint64 {
	if own := s.measured(); own.Bytes() < s.reserveBytes/2 || (own|FreeSpace(s.majority.Load()))&NoWrites != 0 {
		return 0
	}
	return beyond(FreeSpace(s.majority.Load()).Bytes(), s.reserveBytes)
}

// filesLeft reports whether a majority and this leader have enough free inodes for new files.
func (s *spaceRules) filesLeft() bool {
	return FreeSpace(s.majority.Load())&FewFiles == 0 && s.measured()&LastFiles == 0
}
