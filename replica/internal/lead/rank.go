// Package lead ranks the members of a group as its leader. docs/network.md has the order.
//
// Every member is described by the same facts, and a leader hands over only to a better one. So facts that do not
// change cannot cause a cycle.
//
// It must never read a clock or do I/O. Floor 0.
package lead

import (
	"cmp"
	"slices"
)

// Member has the facts about a voter with data. The zero value has no fault.
type Member struct {
	ID uint64

	Stalled bool // its volume's disk gives no answer
	Links   LinkCost
	Space   Space
	// Slow is SlowLog, SlowPool, OneWayLink, NoSpace for a full log, or 0. They rank alike, because heartbeats have
	// one flag for all.
	Slow Reason

	Chosen             bool  // by an admin
	PortBytesPerSecond int64 // 0: unknown, or of no concern
	HasGuests          bool  // it sends most of the requests
	LeadsFewer         bool  // it leads at least two busy volumes fewer than the leader

	// The rest matters only for the target of a handover.
	Release   Release
	Behind    bool   // it is silent or lacks entries, so writes would block during a handover
	Synced    uint64 // the end of its log
	ApplyLags bool   // it would serve nothing until it has applied its log
	Load      int    // up to HealthyLoad on a healthy node
}

// HealthyLoad is the highest Load of a healthy node.
const HealthyLoad = 8

// LinkCost is the sum of the costs of a member's faulty links. Each cost outweighs any number of the lower ones.
type LinkCost uint64

const (
	FallbackCost LinkCost = 1       // a fallback link carries the traffic
	NodeCost     LinkCost = 1 << 8  // it leads to a node without a vote
	VoterCost    LinkCost = 1 << 16 // it leads to a voter
)

// Space is a member's lack of free space.
type Space int

const (
	Ample    Space = iota
	Full           // it has less than its reserve
	NoWrites       // it has no space even for overwrites
)

// Release says by which rules a member hands over.
type Release int

const (
	Ranks     Release = iota // those of this package
	Release06                // it leaves a slow or full disk, except for a member that reaches fewer voters
	Release05                // it always leaves such a disk
)

// Better returns the member to which a leader should hand over, and why. It returns 0 if the leader should stay.
func Better(leader Member, others []Member) (to uint64, why Reason) {
	all := append(slices.Clone(others), leader)
	var better []Member
	for _, m := range others {
		order, why := compare(leader, m, all)
		// A mere preference is not worth a node that has any trouble.
		troubled := m.Slow != 0 || m.ApplyLags || m.Load > HealthyLoad
		if order > 0 && !m.Behind && !handsBack(m, leader) && (why.Fault() != "" || !troubled) {
			better = append(better, m)
		}
	}
	if len(better) == 0 {
		return 0, 0
	}
	target := best(better, all)
	_, why = compare(leader, target, all)
	return target.ID, why
}

// Successor returns the best member for a leader that has to hand over, or 0 if there is none.
func Successor(others []Member) uint64 {
	if len(others) == 0 {
		return 0
	}
	return best(others, others).ID
}

// Obstacle returns the fault for which a member would hand the leadership back, if there is one.
func Obstacle(leader, m Member) (fault Reason, exists bool) {
	order, why := compareFaults(m, leader)
	return why, order > 0
}

// criterion is one row of the order. order is positive if the first of two members is the worse one.
type criterion struct {
	reason Reason
	order  int
}

func decide(rows ...criterion) (order int, why Reason) {
	for _, c := range rows {
		if c.order != 0 {
			return c.order, c.reason
		}
	}
	return 0, 0
}

// compareFaults is the first part of the order.
//
// Unreachable voters outweigh a slow or full disk. If the link between two of three voters is faulty, every majority
// includes the third. Another leader would depend on the same disk, and block the guests of one node as well.
func compareFaults(a, b Member) (order int, why Reason) {
	return decide(
		criterion{StalledDisk, compareFlags(a.Stalled, b.Stalled)},
		criterion{UnreachableVoters, cmp.Compare(a.Links/VoterCost, b.Links/VoterCost)},
		criterion{NoSpace, cmp.Compare(a.Space, b.Space)},
		criterion{cmp.Or(a.Slow, b.Slow), compareFlags(a.Slow != 0, b.Slow != 0)},
		criterion{FaultyLinks, cmp.Compare(a.Links, b.Links)},
	)
}

// compare is the whole order. all has every member.
func compare(a, b Member, all []Member) (order int, why Reason) {
	order, why = compareFaults(a, b)
	return decide(
		criterion{why, order},
		criterion{Chosen, compareFlags(b.Chosen, a.Chosen)},
		criterion{SlowPort, cmp.Compare(fasterPorts(a, all), fasterPorts(b, all))},
		criterion{Guests, compareFlags(b.HasGuests, a.HasGuests)},
		criterion{Balance, compareFlags(b.LeadsFewer, a.LeadsFewer)},
	)
}

// fasterPorts counts the members whose port is over twice as fast as m's. Unlike a comparison of two ports, that is
// transitive.
func fasterPorts(m Member, all []Member) (count int) {
	for _, other := range all {
		if m.PortBytesPerSecond > 0 && 2*m.PortBytesPerSecond < other.PortBytesPerSecond {
			count++
		}
	}
	return count
}

// closeEntries is how many entries a target may have fewer than another. They arrive during the handover.
const closeEntries = 64

// best chooses among targets. One that can take over at once comes before one that is merely preferred.
func best(targets, all []Member) Member {
	most := slices.MaxFunc(targets, func(a, b Member) int { return cmp.Compare(a.Synced, b.Synced) }).Synced
	return slices.MinFunc(targets, func(a, b Member) int {
		faults, _ := compareFaults(a, b)
		preference, _ := compare(a, b, all)
		return cmp.Or(compareFlags(a.Behind, b.Behind), faults, compareFlags(a.Synced+closeEntries < most, b.Synced+closeEntries < most),
			compareFlags(a.ApplyLags, b.ApplyLags), preference, cmp.Compare(a.Load, b.Load), cmp.Compare(b.Synced, a.Synced), cmp.Compare(a.ID, b.ID))
	})
}

// handsBack reports whether a member of an older release would return the leadership at once.
func handsBack(m, leader Member) bool {
	if m.Release == Ranks || m.Release == Release06 && m.Links/VoterCost < leader.Links/VoterCost {
		return false
	}
	return leader.Slow == 0 && (m.Slow != 0 || m.Space > leader.Space)
}

// compareFlags orders false before true.
func compareFlags(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return 1
	}
	return -1
}
