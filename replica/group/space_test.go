package group

import (
	"testing"

	"go.etcd.io/raft/v3/quorum"
)

// reached is a network on which all are connected but those named.
type reached struct {
	Network
	lost map[uint64]bool
}

func (r reached) Connected(node uint64) bool { return !r.lost[node] }

// ownFreeSpace is a node with so much space.
type ownFreeSpace struct {
	loneHost
	has FreeSpace
}

func (o ownFreeSpace) Room() FreeSpace { return o.has }

// newSpaceRules returns the rules of node 1, with a reserve of 100 MiB.
func newSpaceRules(own FreeSpace, told map[uint64]FreeSpace, lost map[uint64]bool, voters quorum.JointConfig) *spaceRules {
	s := &spaceRules{self: 1, host: ownFreeSpace{has: own}, net: reached{lost: lost}, reserveBytes: 100 << 20,
		lease: &leaseKeeper{voters: voters}, reported: told, lastReported: told}
	s.update()
	return s
}

// Goal: writes wait for a moment if, and only if, another majority may have the space.
func TestSpace_MayPass(t *testing.T) {
	const full, ample = HoldsBack, 500<<20 | HoldsBack
	for _, c := range []struct {
		what string
		own  FreeSpace
		told map[uint64]FreeSpace
		lost map[uint64]bool
		want bool
	}{
		{"only the leader is full", full, map[uint64]FreeSpace{2: ample, 3: ample}, nil, true},
		{"the others have not answered yet", full, nil, nil, true},
		{"another is full too", full, map[uint64]FreeSpace{2: full, 3: ample}, nil, false},
		{"another is lost", full, map[uint64]FreeSpace{2: ample}, map[uint64]bool{3: true}, true},
		{"one is full, and one restarts", ample, map[uint64]FreeSpace{2: full}, map[uint64]bool{3: true}, true},
		{"none is full", ample, map[uint64]FreeSpace{2: ample, 3: ample}, nil, false},
	} {
		if got := newSpaceRules(c.own, c.told, c.lost, quorum.JointConfig{{1: {}, 2: {}, 3: {}}}).mayPass(); got != c.want {
			t.Errorf("%s: got %t", c.what, got)
		}
	}
}

// Goal: a volume has the space that a majority of its voters has, both while the membership changes, and no more than a node of the first
// release has, which would take all and fail. Who is lost has none, unless no majority is left, which is
// no full disk; who has not answered yet is taken for what the primary is.
func TestSpace_OfMajority(t *testing.T) {
	const mib = 1 << 20
	three := quorum.JointConfig{quorum.MajorityConfig{1: {}, 2: {}, 3: {}}}
	for _, c := range []struct {
		what   string
		own    FreeSpace
		told   map[uint64]FreeSpace
		lost   map[uint64]bool
		voters quorum.JointConfig
		free   uint64
		files  bool
	}{
		{"one is full", 500*mib | HoldsBack, map[uint64]FreeSpace{2: HoldsBack, 3: 400*mib | HoldsBack}, nil, three, 300 * mib, true},
		{"two are full", 500*mib | HoldsBack, map[uint64]FreeSpace{2: HoldsBack, 3: 90*mib | HoldsBack}, nil, three, 0, true},
		{"one is full, of the first release", 500*mib | HoldsBack, map[uint64]FreeSpace{2: 1, 3: 400*mib | HoldsBack}, nil, three, 0, true},
		{"one is full, one is lost", 500*mib | HoldsBack, map[uint64]FreeSpace{2: HoldsBack}, map[uint64]bool{3: true}, three, 0, true},
		{"both others are lost", 500*mib | HoldsBack, nil, map[uint64]bool{2: true, 3: true}, three, 400 * mib, true},
		{"one is full, one has a full log device", 500*mib | HoldsBack, map[uint64]FreeSpace{2: HoldsBack, 3: 400*mib | HoldsBack | NoWrites}, nil, three, 0, true},
		{"one has not told yet", 500*mib | HoldsBack, map[uint64]FreeSpace{2: HoldsBack}, nil, three, 400 * mib, true},
		{"the primary is full", 40*mib | HoldsBack, map[uint64]FreeSpace{2: 500*mib | HoldsBack, 3: 400*mib | HoldsBack}, nil, three, 0, true},
		{"two have few inodes", 500*mib | HoldsBack | FewFiles, map[uint64]FreeSpace{2: 500*mib | HoldsBack | FewFiles, 3: 500*mib | HoldsBack}, nil, three, 400 * mib, false},
		{"a move to a full node", 500*mib | HoldsBack, map[uint64]FreeSpace{2: 500*mib | HoldsBack, 3: HoldsBack, 4: HoldsBack}, nil,
			quorum.JointConfig{three[0], quorum.MajorityConfig{1: {}, 3: {}, 4: {}}}, 0, true},
	} {
		s := newSpaceRules(c.own, c.told, c.lost, c.voters)
		if free, files := s.freeBytes(), s.filesLeft(); free != c.free || files != c.files {
			t.Errorf("%s: %d MiB, files %t; want %d, %t", c.what, free/mib, files, c.free/mib, c.files)
		}
	}
}

// Goal: only the measured data disks of a majority make a volume short of space.
func TestSpace_UnknownIsNotFull(t *testing.T) {
	const full, ample = HoldsBack, 500<<20 | HoldsBack
	for _, c := range []struct {
		what  string
		own   FreeSpace
		told  map[uint64]FreeSpace
		lost  map[uint64]bool
		short bool
	}{
		{"two are full", full, map[uint64]FreeSpace{2: full, 3: ample}, nil, true},
		{"one is lost", ample, map[uint64]FreeSpace{2: full}, map[uint64]bool{3: true}, false},
		{"one has not reported to a full leader", full, map[uint64]FreeSpace{2: ample}, nil, false},
		{"a full leader has lost the others", full, nil, map[uint64]bool{2: true, 3: true}, false},
		{"the leader has no measurement", 0, map[uint64]FreeSpace{2: full, 3: ample}, nil, false},
		{"the logs are full", ample | NoWrites, map[uint64]FreeSpace{2: ample | NoWrites, 3: ample}, nil, false},
	} {
		if got := newSpaceRules(c.own, c.told, c.lost, quorum.JointConfig{{1: {}, 2: {}, 3: {}}}).spareBytes(); (got == 0) != c.short {
			t.Errorf("%s: %d bytes are spare", c.what, got)
		}
	}
}
