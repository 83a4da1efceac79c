// Package quorum decides whether a set of nodes is a majority of a Raft group's voters, and how many
// of them may fail. Status, health, ok-to-stop and HA all take that answer from here. Commits and
// elections do not: Raft decides those itself, by the same rule (Raft thesis §4.3).
//
// The package must never read a clock or do I/O. Floor 0.
package quorum

import "slices"

// Voters is the configuration of a Raft group, as node IDs without the learners. Its JSON is part
// of the reports that nodes exchange. The zero value has no majority.
type Voters struct {
	Incoming []uint64 `json:"incoming"`
	// Outgoing holds the previous voters while the configuration is joint. The group then needs a
	// majority of both lists.
	Outgoing []uint64 `json:"outgoing,omitempty"`
}

// Of returns a configuration that is not joint.
func Of(nodes []uint64) Voters { return Voters{Incoming: nodes} }

// Majority returns how many of the given number of voters form a majority.
func Majority(voters int) int { return voters/2 + 1 }

// All returns every voter once, in ascending order.
func (v Voters) All() []uint64 {
	all := slices.Concat(v.Incoming, v.Outgoing)
	slices.Sort(all)
	return slices.Compact(all)
}

// Contains reports whether a node is a voter.
func (v Voters) Contains(node uint64) bool {
	return slices.Contains(v.Incoming, node) || slices.Contains(v.Outgoing, node)
}

// HasMajority reports whether the given nodes include a majority of the voters.
func (v Voters) HasMajority(nodes []uint64) bool { return v.surplus(nodes) >= 0 }

// surplus returns by how many voters nodes exceed a majority. It is negative if they are too few.
func (v Voters) surplus(nodes []uint64) int {
	of := func(voters []uint64) int {
		count := 0
		for _, id := range voters {
			if slices.Contains(nodes, id) {
				count++
			}
		}
		return count - Majority(len(voters))
	}
	if len(v.Outgoing) == 0 {
		return of(v.Incoming)
	}
	return min(of(v.Incoming), of(v.Outgoing))
}

// BrokenLink is a pair of nodes in which the first cannot reach the second. Both may reach a third
// node, but they could not continue without it.
type BrokenLink [2]uint64

// Within reports whether both ends of the link are among nodes.
func (l BrokenLink) Within(nodes []uint64) bool {
	return slices.Contains(nodes, l[0]) && slices.Contains(nodes, l[1])
}

// maxBranches bounds the search of Spare. It is enough for an exact result with ten broken links.
const maxBranches = 1 << 10

// Spare returns how many of the given nodes may fail, no matter which ones, while a majority of the
// voters remains in which all nodes reach each other. It is negative if there is no such majority
// now. With very many broken links the result may be too low, but it is never too high.
func (v Voters) Spare(nodes []uint64, broken []BrokenLink) int {
	best, branches := -1, 0
	// The search looks for the best subset without a broken link. Such a subset either lacks the
	// far end of a broken link, or lacks every node that has a broken link with that end.
	var search func(nodes []uint64)
	search = func(nodes []uint64) {
		surplus := v.surplus(nodes)
		if surplus <= best {
			return
		}
		i := slices.IndexFunc(broken, func(l BrokenLink) bool { return l.Within(nodes) })
		if i < 0 {
			best = surplus
			return
		}
		end := broken[i][1]
		search(slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool { return id == end }))
		if branches++; branches <= maxBranches {
			search(slices.DeleteFunc(slices.Clone(nodes), func(id uint64) bool {
				return slices.Contains(broken, BrokenLink{id, end}) || slices.Contains(broken, BrokenLink{end, id})
			}))
		}
	}
	search(nodes)
	return best
}

// Without returns a copy of ids with id removed.
func Without(ids []uint64, id uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(ids), func(other uint64) bool { return other == id })
}
