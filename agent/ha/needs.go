package ha

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"trinas/agent/internal/problem"
	"trinas/agent/pve"
	"trinas/replica"
)

// need is the node affinity that a guest should have. The zero value means none.
type need struct {
	nodes  string // sorted, with commas between
	strict bool   // the other nodes lack the guest's storage; otherwise they only lack its replicas
}

func needOf(a *pve.Affinity) need { return need{strings.Join(union(a.Nodes, nil), ","), a.Strict} }

func (n need) list() []string {
	return strings.FieldsFunc(n.nodes, func(r rune) bool { return r == ',' })
}

// A unit is a guest on trinas, with the resources that must share its node. They share one rule too.
type unit struct {
	resources []string
	guests    []managed     // those on trinas
	rule      *pve.Affinity // the one in force, or nil
	need      need
	stray     []string // the nodes without its storage on which HA may place it
}

// units returns what the guests on trinas need.
func (c *Cluster) units(rules ruleSet, st replica.Status) (all []*unit) {
	byFirst := map[string]*unit{}
	for _, m := range c.managed() {
		resources := rules.unit(m.Resource.SID)
		u := byFirst[resources[0]]
		if u == nil {
			u = &unit{resources: resources, rule: rules.affinity[m.Resource.SID]}
			byFirst[resources[0]], all = u, append(all, u)
		}
		u.guests = append(u.guests, m)
	}
	members := c.members()
	for _, u := range all {
		serving := slices.DeleteFunc(slices.Clone(members), func(node string) bool { return !u.hasStorageOn(node, st) })
		near := slices.DeleteFunc(slices.Clone(serving), func(node string) bool { return !u.hasReplicasOn(node, st) })
		u.stray = without(common(c.place(rules, u.resources[0], situation{}).permitted, members), serving...)
		if len(serving) < len(members) {
			u.need = need{strings.Join(serving, ","), true}
		} else if len(near) < len(members) {
			u.need = need{nodes: strings.Join(near, ",")}
		}
	}
	return all
}

// hasStorageOn reports whether a node can serve the unit's disks whenever its agent runs.
func (u *unit) hasStorageOn(node string, st replica.Status) bool {
	return slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return !n.Witness && n.IsOn(node) }) &&
		!slices.ContainsFunc(u.guests, func(m managed) bool { return len(m.storageReasons(node)) > 0 })
}

// hasReplicasOn reports whether a node has all the unit's volumes. There a read needs no network, and the
// primary can follow the guests.
func (u *unit) hasReplicasOn(node string, st replica.Status) bool {
	return !slices.ContainsFunc(st.Volumes, func(v replica.VolumeStatus) bool {
		return slices.ContainsFunc(u.guests, func(m managed) bool { return slices.Contains(m.volumes(), v.Name) }) &&
			!slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return n.IsOn(node) && slices.Contains(v.DataNodes(), n.Name) })
	})
}

// volume returns the volume after which the unit's rule is named: preferably one that not all nodes have.
func (u *unit) volume() string {
	disks := u.guests[0].disks
	return disks[max(0, slices.IndexFunc(disks, func(d disk) bool { return len(d.Nodes) > 0 }))].Volume
}

// isSatisfied reports whether the rule in force does what the unit needs, or more.
func (u *unit) isSatisfied() bool {
	if u.need.strict || u.need.nodes == "" {
		return len(u.stray) == 0
	}
	return u.rule != nil && len(without(u.rule.Nodes, u.need.list()...)) == 0
}

// maxNamed bounds the guests that one health problem names.
const maxNamed = 10

// nameSome lists the first maxNamed guests, and counts the others.
func nameSome(guests []string) string {
	if more := len(guests) - maxNamed; more > 0 {
		return fmt.Sprintf("%s, and %d more", strings.Join(guests[:maxNamed], ", "), more)
	}
	return strings.Join(guests, ", ")
}

// Problems returns a warning for the guests that HA may place on a node without their storage. HA neither
// starts a guest there nor moves it away again.
func Problems(c Cluster, st replica.Status) (problems []replica.Problem) {
	byNodes := map[string][]string{}
	for _, u := range c.units(c.rules(), st) {
		for _, m := range u.guests {
			if nodes := strings.Join(slices.Sorted(slices.Values(u.stray)), " "); nodes != "" && m.Resource.State != "ignored" {
				byNodes[nodes] = append(byNodes[nodes], m.Resource.SID)
			}
		}
	}
	for _, nodes := range slices.Sorted(maps.Keys(byNodes)) {
		problems = append(problems, problem.HANodeWithoutStorage.Problem(replica.ProblemObject{Nodes: nodes},
			"run trinas ha advise --apply; it names those of your own rules that you have to change",
			"HA may place %s on %s, where the storage is not available", nameSome(byNodes[nodes]), strings.ReplaceAll(nodes, " ", ", ")))
	}
	return problems
}
