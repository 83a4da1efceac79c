package ha

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"trinas/agent/pve"
)

// This file is the one model of where HA can put a guest. It follows the behaviour of pve-ha-manager
// 5.2, which treats the groups of version 4 as node affinity rules.

// placement says where HA can put one guest.
type placement struct {
	// permitted lists the nodes that the rules allow, whatever their state.
	permitted []string
	// choices lists the nodes among which HA picks now. It takes the least loaded, which may be any.
	choices []string
	// barred says for each node why HA would refuse it now. A lower priority alone does not bar a node.
	barred map[string][]string
}

// situation adds assumptions to HA's present state.
type situation struct {
	failedOn string   // the guest has failed to start on this node, which stays online
	leaving  []string // these nodes are in maintenance mode
}

// place returns where HA can put a resource. It ignores storages, as HA does.
func (c *Cluster) place(rules ruleSet, sid string, s situation) placement {
	p := placement{barred: map[string][]string{}}
	affinity, best := rules.affinity[sid], math.MinInt
	online := func(node string) bool {
		return c.Manager.Nodes[node] == pve.NodeOnline && !slices.Contains(s.leaving, node)
	}
	for _, node := range c.Nodes {
		priority, permitted := priorityOn(affinity, node)
		if !online(node) {
			p.bar(node, "its HA state is %s", cmp.Or(c.Manager.Nodes[node], "unknown"))
		}
		if permitted {
			p.permitted = append(p.permitted, node)
		} else {
			p.bar(node, "the strict rule %s allows %s only", affinity.Name, strings.Join(affinity.Nodes, ", "))
		}
		if !permitted || !online(node) || priority < best {
			continue
		}
		if priority > best {
			best, p.choices = priority, nil
		}
		p.choices = append(p.choices, node)
	}

	// HA settles on the highest priority first. If the rest of this function leaves no node, it does not
	// go back to a lower one.
	p.choices = without(p.choices, s.failedOn)
	for _, other := range union(rules.apart[sid], nil) {
		for _, node := range usedNodes(c.Manager.Services[other], online) {
			p.bar(node, "a rule keeps it apart from %s", other)
			p.choices = without(p.choices, node)
		}
	}
	partners := map[string]int{}
	for _, other := range without(rules.unit(sid), sid) {
		if used := usedNodes(c.Manager.Services[other], online); len(used) > 0 {
			partners[used[len(used)-1]]++ // one that moves counts at its target
		}
	}
	if len(p.choices) > 0 { // a tie goes to the first by name
		if most := slices.MaxFunc(p.choices, func(a, b string) int { return partners[a] - partners[b] }); partners[most] > 0 {
			p.choices = []string{most}
		}
	}
	return p
}

func (p placement) bar(node, format string, values ...any) {
	p.barred[node] = append(p.barred[node], fmt.Sprintf(format, values...))
}

// priorityOn returns what a node affinity rule, which may be nil, says about a node.
func priorityOn(a *pve.Affinity, node string) (priority int, permitted bool) {
	if a == nil {
		return 0, true
	}
	if i := slices.Index(a.Nodes, node); i >= 0 {
		return a.Priorities[i], true
	}
	return -1, !a.Strict
}

// usedNodes returns the online nodes that a resource occupies: its own, and then the target of a move.
func usedNodes(s pve.ServiceStatus, online func(string) bool) (nodes []string) {
	switch s.State {
	case "started", "request_stop", "fence", "freeze", "error", "recovery":
		nodes = []string{s.Node}
	case "migrate", "relocate":
		nodes = []string{s.Node, s.Target}
	case "request_start_balance":
		nodes = []string{s.Target}
	}
	return slices.DeleteFunc(nodes, func(node string) bool { return !online(node) })
}
