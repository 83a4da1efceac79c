package group

import (
	"cmp"
	"slices"
	"time"

	"go.etcd.io/raft/v3/quorum"
)

// This file derives the free space of a majority. Only the owner of the Raft loop may call its functions.

// lead forgets the reports of an earlier leadership.
func (s *spaceRules) lead() {
	clear(s.reported)
	clear(s.lastReported)
	s.shortSince.Store(0)
	s.update()
}

// note records the free space that a replica has reported.
func (s *spaceRules) note(node uint64, r FreeSpace) {
	if r != 0 && s.reported[node] != r { // 0: not reported
		s.reported[node], s.lastReported[node] = r, r
		s.update()
	}
}

// dropSilent forgets the free space of nodes that are unreachable, or have not answered since a time.
func (s *spaceRules) dropSilent(since time.Duration) {
	for node := range s.reported {
		if !s.net.Connected(node) || s.lease.answeredAt(node) < since {
			delete(s.reported, node)
		}
	}
	s.update()
}

// voterValue adapts a per-voter value to quorum.AckedIndexer, to find the highest value that a
// majority reaches.
type voterValue func(node uint64) uint64

func (f voterValue) AckedIndex(node uint64) (quorum.Index, bool) { return quorum.Index(f(node)), true }

// update computes the free space that a majority of the voters has, and stores it in s.majority.
// Every node of an older version also limits the result, because its replica would fail on a full
// disk. If no majority responds, that is an outage and not a lack of space: clients are not told
// that a disk is full, and requests wait for the other members.
func (s *spaceRules) update() {
	own := s.measured()
	answers := func(node uint64) bool {
		told := s.reported[node] != 0
		if s.host.IsWitness(node) {
			return true // a witness reports no free space and imposes no limit
		}
		// A connected node that has not answered yet will report in its first response.
		return told || node == s.self || s.lease.answeredAt(node) == 0 && s.net.Connected(node)
	}
	lost := FewFiles | NoWrites
	if s.lease.voters.CommittedIndex(voterValue(func(node uint64) uint64 {
		if answers(node) {
			return 1
		}
		return 0
	})) == 0 {
		lost = own
	}
	freeSpaceOf := func(node uint64) FreeSpace {
		if r := s.reported[node]; r != 0 {
			return r
		}
		if s.host.IsWitness(node) {
			return s.leastFreeSpace(own)
		}
		if answers(node) {
			return own
		}
		return lost
	}
	ofMajority := func(bytes voterValue) uint64 {
		free := uint64(s.lease.voters.CommittedIndex(bytes))
		for _, r := range s.reported {
			if r&HoldsBack == 0 {
				free = min(free, r.Bytes())
			}
		}
		return free
	}
	s.majorityDataBytes.Store(ofMajority(func(node uint64) uint64 { return freeSpaceOf(node).Bytes() }))
	s.completeDataBytes.Store(ofMajority(func(node uint64) uint64 {
		if !s.isMeasured(node) {
			return unknownBytes
		}
		return freeSpaceOf(node).Bytes()
	}))
	s.limitingNode.Store(s.nodeWith(s.majorityDataBytes.Load()))
	all := FreeSpace(ofMajority(func(node uint64) uint64 { return freeSpaceOf(node).usableBytes() })) &^ FreeSpaceFlags
	for _, lack := range [...]FreeSpace{FewFiles, NoWrites} {
		if s.lease.voters.CommittedIndex(voterValue(func(node uint64) uint64 { return uint64(^freeSpaceOf(node) & lack) })) == 0 {
			all |= lack
		}
	}
	s.listFullMembers(own)
	s.majority.Store(uint64(all))
	s.majorityMayFit.Store(s.mayHaveAmpleMajority(own))
	if (all|own)&NoWrites == 0 && !s.mayPass() {
		s.shortSince.Store(0)
	}
}

func (s *spaceRules) listFullMembers(own FreeSpace) {
	var full []fullMember
	for node := range s.lease.voters.IDs() {
		r := s.reported[node]
		if node == s.self {
			r = own
		}
		if r != 0 && s.isFull(r.Bytes()) {
			full = append(full, fullMember{node, !s.isShort(r)})
		}
	}
	if s.full.Store(&full); !slices.ContainsFunc(full, func(m fullMember) bool { return m.takesEntries }) {
		s.sparingSince.Store(0)
	}
}

// mayHaveAmpleMajority reports whether the members with data are a majority without those that are known to lack space.
func (s *spaceRules) mayHaveAmpleMajority(own FreeSpace) bool {
	return s.lease.voters.CommittedIndex(voterValue(func(node uint64) uint64 {
		r := s.lastReported[node]
		if node == s.self {
			r = own
		}
		if !s.host.IsWitness(node) && (r == 0 || s.isAmple(r)) {
			return 1
		}
		return 0
	})) == 1
}

// leastFreeSpace returns the smallest free space among the responding voters that hold data. A witness
// counts as having this much, so that a lack of space never costs the volume a copy.
func (s *spaceRules) leastFreeSpace(own FreeSpace) FreeSpace {
	least := own
	for node := range s.lease.voters.IDs() {
		if r := s.reported[node]; r != 0 {
			least = FreeSpace(min(least.Bytes(), r.Bytes())) | (least|r)&FreeSpaceFlags
		}
	}
	return least
}

// unknownBytes stands for free space that no measurement limits.
const unknownBytes = 1 << 60

// isMeasured reports whether a member's free space is known. That of a witness follows from the others.
func (s *spaceRules) isMeasured(node uint64) bool {
	return s.reported[node] != 0 || (node == s.self || s.host.IsWitness(node)) && s.measured() != 0
}

// nodeWith returns a member that has reported that many free bytes, or else this node.
func (s *spaceRules) nodeWith(freeBytes uint64) (found uint64) {
	for node, r := range s.reported {
		if r.Bytes() == freeBytes {
			found = max(found, node)
		}
	}
	return cmp.Or(found, s.self)
}
