package pve

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Affinity says on which nodes resources should run. If it is strict, they may run only there.
type Affinity struct {
	Name       string // of the rule, or of the group of Proxmox VE 8
	Resources  []string
	Nodes      []string // for a rule that avoids nodes, all the others
	Priorities []int    // of Nodes; each is 0 or more, and the highest is preferred
	Strict     bool
}

// Rules holds HA's enabled rules (Proxmox VE 9, ha/rules.cfg) and its groups (8, ha/groups.cfg).
type Rules struct {
	Affinities []Affinity // node affinity rules, and the groups that have resources
	Apart      [][]string // sets of resources, of which no two may share a node
	Together   [][]string // sets of resources that must share a node

	// Names lists all rules and groups, also the disabled and the empty ones.
	Names []string
	// Avoiding names the Affinities that are written as the nodes to avoid.
	Avoiding []string
	// HasGroups reports that groups exist. HA accepts no new rule until it has converted them.
	HasGroups bool
	// NotUnderstood describes each rule that this version cannot interpret. Those are left out above.
	NotUnderstood []string
}

// Rules reads the rules and groups. resources is the result of Resources.
func (d Dir) Rules(resources []Resource) (r Rules, err error) {
	rules, err1 := d.read("ha/rules.cfg")
	groups, err2 := d.read("ha/groups.cfg")
	nodes, err3 := d.Nodes()
	if err := errors.Join(err1, err2, err3); err != nil {
		return r, err
	}
	for _, s := range parseSections(rules) {
		r.Names = append(r.Names, s.id)
		if s.on("disable") {
			continue
		}
		if err := r.addRule(s, nodes); err != nil {
			r.NotUnderstood = append(r.NotUnderstood, fmt.Sprintf("the HA rule %s %v", s.id, err))
		}
	}
	for _, s := range parseSections(groups) {
		r.Names, r.HasGroups = append(r.Names, s.id), true
		if err := r.addGroup(s, resources); err != nil {
			r.NotUnderstood = append(r.NotUnderstood, fmt.Sprintf("the HA group %s %v", s.id, err))
		}
	}
	return r, nil
}

func (r *Rules) addRule(s section, nodes []string) error {
	sign, resources := s.values["affinity"], list(s.values["resources"])
	if s.kind != "node-affinity" && s.kind != "resource-affinity" {
		return fmt.Errorf("has the unknown type %q", s.kind)
	}
	if sign != "positive" && sign != "negative" && (sign != "" || s.kind == "resource-affinity") {
		return fmt.Errorf("has the unknown affinity %q", sign)
	}
	if s.kind == "resource-affinity" {
		if err := s.onlyKeys("resources", "affinity", "disable", "comment"); err != nil {
			return err
		}
		if sign == "positive" {
			r.Together = append(r.Together, resources)
		} else {
			r.Apart = append(r.Apart, resources)
		}
		return nil
	}
	a, err := affinityOf(s, resources, s.on("strict"))
	if err = cmp.Or(err, s.onlyKeys("resources", "affinity", "nodes", "strict", "disable", "comment")); err != nil {
		return err
	}
	if sign == "negative" {
		a.Nodes = slices.DeleteFunc(slices.Clone(nodes), func(n string) bool { return slices.Contains(a.Nodes, n) })
		a.Priorities = make([]int, len(a.Nodes))
		r.Avoiding = append(r.Avoiding, a.Name)
	}
	r.Affinities = append(r.Affinities, a)
	return nil
}

func (r *Rules) addGroup(s section, resources []Resource) error {
	var members []string
	for _, each := range resources {
		if each.group == s.id {
			members = append(members, each.SID)
		}
	}
	if len(members) == 0 {
		return nil
	}
	a, err := affinityOf(s, members, s.on("restricted"))
	if err = cmp.Or(err, s.onlyKeys("nodes", "restricted", "nofailback", "comment")); err == nil {
		r.Affinities = append(r.Affinities, a)
	}
	return err
}

// affinityOf reads the key nodes, which lists names with optional priorities: "pve1:2,pve2".
func affinityOf(s section, resources []string, strict bool) (Affinity, error) {
	a := Affinity{Name: s.id, Resources: resources, Strict: strict}
	for _, entry := range list(s.values["nodes"]) {
		node, text, _ := strings.Cut(entry, ":")
		priority, err := strconv.ParseUint(cmp.Or(text, "0"), 10, 31)
		if err != nil || !nodeName.MatchString(node) {
			return a, fmt.Errorf("has the unreadable node %q", entry)
		}
		a.Nodes, a.Priorities = append(a.Nodes, node), append(a.Priorities, int(priority))
	}
	return a, nil
}
