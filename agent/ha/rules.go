package ha

import (
	"fmt"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// ruleSet holds the rules that are in force, by resource. HA derives more than the admin has written:
//
//   - Sets that keep resources together are one set if they overlap.
//   - All resources of such a set share their node affinity, and the resources to stay apart from.
//   - Rules that contradict each other are all ignored.
type ruleSet struct {
	affinity map[string]*pve.Affinity
	together map[string][]string // the resource's whole set, including itself
	apart    map[string][]string
	ignored  []string // describes the rules that HA ignores, in whole or in part
}

// compile derives the rules in force from those that are written, for a cluster of nodeCount nodes.
func compile(affinities []pve.Affinity, together, apart [][]string, nodeCount int) ruleSet {
	c := contradictions{affinities: affinities, together: together, apart: apart, dropped: map[any]bool{}}
	c.find(nodeCount)
	r := ruleSet{affinity: map[string]*pve.Affinity{}, together: map[string][]string{}, apart: map[string][]string{}, ignored: c.reasons}
	for _, set := range joinOverlapping(c.kept(together)) {
		for _, sid := range set {
			r.together[sid] = set
		}
	}
	for i := range affinities {
		if c.dropped[&affinities[i]] {
			continue
		}
		for _, named := range affinities[i].Resources {
			for _, sid := range r.unit(named) {
				r.affinity[sid] = &affinities[i]
			}
		}
	}
	for _, set := range c.kept(apart) {
		for _, one := range set {
			for _, other := range without(set, one) {
				for _, sid := range r.unit(one) {
					r.apart[sid], r.apart[other] = append(r.apart[sid], other), append(r.apart[other], sid)
				}
			}
		}
	}
	return r
}

func (c *Cluster) rules() ruleSet {
	return compile(c.Affinities, c.Together, c.Apart, len(c.members()))
}

// unit returns a resource and those that must be with it.
func (r ruleSet) unit(sid string) []string {
	if set := r.together[sid]; set != nil {
		return set
	}
	return []string{sid}
}

// joinOverlapping unites the sets that have a common element, directly or through other sets.
func joinOverlapping(sets [][]string) (joined [][]string) {
	for _, set := range sets {
		joined = slices.DeleteFunc(joined, func(other []string) bool {
			overlaps := len(common(set, other)) > 0
			if overlaps {
				set = union(set, other)
			}
			return overlaps
		})
		joined = append(joined, set)
	}
	return joined
}

// contradictions finds the rules that HA ignores. It judges each rule against all that are written, also
// against those that are ignored themselves.
type contradictions struct {
	affinities      []pve.Affinity
	together, apart [][]string

	dropped map[any]bool // by pointer into the slices above
	reasons []string
}

func (c *contradictions) kept(sets [][]string) (kept [][]string) {
	for i := range sets {
		if !c.dropped[&sets[i]] {
			kept = append(kept, sets[i])
		}
	}
	return kept
}

// drop records that HA ignores a rule about resources, and the node affinity rules with.
func (c *contradictions) drop(reason string, resources []string, with []*pve.Affinity, sets ...*[]string) {
	c.reasons = append(c.reasons, fmt.Sprintf("HA ignores rules for %s, because %s", strings.Join(resources, ", "), reason))
	for _, a := range with {
		c.dropped[a] = true
	}
	for _, set := range sets {
		c.dropped[set] = true
	}
}

// affinitiesOf returns the node affinity rules that name any of the resources.
func (c *contradictions) affinitiesOf(resources ...string) (found []*pve.Affinity) {
	for i := range c.affinities {
		if len(common(c.affinities[i].Resources, resources)) > 0 {
			found = append(found, &c.affinities[i])
		}
	}
	return found
}

func (c *contradictions) find(nodeCount int) {
	named := map[string]int{}
	for _, a := range c.affinities {
		for _, sid := range a.Resources {
			if named[sid]++; named[sid] == 2 {
				c.drop("it is in several node affinity rules", []string{sid}, c.affinitiesOf(sid))
			}
		}
	}
	for _, sets := range [][][]string{c.together, c.apart} {
		for i, set := range sets {
			if len(set) < 2 { // it has no effect, which is no problem
				c.dropped[&sets[i]] = true
			}
			if own := c.affinitiesOf(set...); slices.ContainsFunc(own, hasPriorities) {
				c.drop("they have both a resource affinity, and nodes of different priorities", set, own, &sets[i])
			}
		}
	}
	for _, unit := range joinOverlapping(c.together) {
		c.checkTogether(unit)
	}
	c.checkBridges()
	for i, set := range c.apart {
		if len(set) > nodeCount {
			c.drop("there are too few nodes to keep them apart", set, nil, &c.apart[i])
		}
		var nodes, bound []string
		own := c.affinitiesOf(set...)
		for _, a := range own {
			nodes, bound = union(nodes, a.Nodes), union(bound, common(set, a.Resources))
		}
		if len(nodes) < len(bound) {
			c.drop("their node affinity leaves too few nodes to keep them apart", set, own, &c.apart[i])
		}
	}
}

// checkBridges reports a rule that connects two sets of resources to keep together. HA goes through the
// rules by their lowest resource, and adds such a rule to only one of the sets. The sets then overlap,
// and this model does not predict the result.
func (c *contradictions) checkBridges() {
	sets := slices.DeleteFunc(slices.Clone(c.together), func(set []string) bool { return len(set) == 0 })
	slices.SortStableFunc(sets, func(a, b []string) int { return strings.Compare(slices.Min(a), slices.Min(b)) })
	var joined [][]string
	for _, set := range sets {
		before := len(joined)
		if joined = joinOverlapping(append(joined, set)); len(joined) < before {
			c.reasons = append(c.reasons, fmt.Sprintf("HA follows the rules that keep %s together only in part, unless one rule names them all",
				strings.Join(joined[len(joined)-1], ", ")))
		}
	}
}

// checkTogether checks a set of resources that are to share a node.
func (c *contradictions) checkTogether(unit []string) {
	var parts []*[]string
	for i := range c.together {
		if len(common(unit, c.together[i])) > 0 {
			parts = append(parts, &c.together[i])
		}
	}
	if own := c.affinitiesOf(unit...); len(own) > 1 {
		c.drop("they are to stay together, and are in different node affinity rules", unit, own, parts...)
	}
	for i := range c.apart {
		if both := common(unit, c.apart[i]); len(both) > 1 {
			c.drop("they are to stay both together and apart", both, nil, append(parts, &c.apart[i])...)
		}
	}
}

func hasPriorities(a *pve.Affinity) bool {
	return slices.ContainsFunc(a.Priorities, func(p int) bool { return p != a.Priorities[0] })
}

// common returns the elements of a that are also in b.
func common(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return !slices.Contains(b, s) })
}

// without returns the elements of a that are not in b.
func without(a []string, b ...string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return slices.Contains(b, s) })
}

// union returns the elements of both, sorted and without repetitions.
func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}
