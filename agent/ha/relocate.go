package ha

import (
	"errors"
	"fmt"
	"slices"

	"trinas/agent/pve"
	"trinas/replica"
)

// restarts returns nil if HA would start a guest on another node after it has ended and failed to
// start on its own. Otherwise it returns the reason. HA does that only for a resource in the state
// "started". In other states the resource is left alone, is moving already, or waits for its node
// to be fenced.
func (c *Cluster) restarts(rules ruleSet, m *managed) error {
	if doubts := slices.Concat(c.NotUnderstood, rules.ignored); len(doubts) > 0 {
		return fmt.Errorf("it is unknown where HA would start it: %s; see trinas ha advise", doubts[0])
	}
	service := c.Manager.Services[m.Resource.SID]
	if mode := c.Manager.Disarmed(); mode != "" {
		return errors.New(Disarmed(mode))
	}
	if state := c.Manager.Nodes[service.Node]; state != pve.NodeOnline {
		return fmt.Errorf("HA reports %s as %q, and handles its guests itself", service.Node, state)
	}
	if service.State != "started" {
		return fmt.Errorf("HA has %s in state %q, from which it starts no guest elsewhere", m.Resource.SID, service.State)
	}
	if m.MaxRelocate < 1 {
		return fmt.Errorf("HA would start %s on no other node: ha-manager set %s --max_relocate %d", m.Resource.SID, m.Resource.SID, goodRelocate)
	}
	choices := c.place(rules, m.Resource.SID, situation{failedOn: service.Node}).choices
	useless := slices.DeleteFunc(slices.Clone(choices), func(node string) bool { return len(m.storageReasons(node)) == 0 })
	if len(useless) == len(choices) {
		return fmt.Errorf("HA would start %s on no other node: none is online that its rules and storages allow with the same priority as %s",
			m.Resource.SID, service.Node)
	}
	if len(useless) > 0 {
		return fmt.Errorf("HA may send %s to %s, which lacks its storage: run trinas ha advise --apply", m.Resource.SID, useless[0])
	}
	return nil
}

// canEmpty returns nil if maintenance mode would move guests from a node to nodes that can run them, and
// otherwise the reason against it. st is nil if the agents' state is unknown.
func (c *Cluster) canEmpty(node string, st *replica.Status) error {
	s := situation{leaving: []string{node}}
	for _, other := range c.Nodes {
		if c.Manager.MaintenanceAsked(other) {
			s.leaving = append(s.leaving, other)
		}
	}
	obstacles := func(m *managed, target string) []string {
		if st == nil {
			return m.storageReasons(target)
		}
		return append(m.storageReasons(target), trinasReasons(m, target, *st)...)
	}
	rules, stay, move := c.rules(), 0, 0
	for _, m := range c.managed() {
		if service := c.Manager.Services[m.Resource.SID]; service.Node != node || service.State != "started" {
			continue
		}
		choices := c.place(rules, m.Resource.SID, s).choices
		for _, target := range choices {
			if reasons := obstacles(&m, target); len(reasons) > 0 {
				return fmt.Errorf("HA may move %s to %s, where it cannot run: %s; see trinas ha status", m.Resource.SID, target, reasons[0])
			}
		}
		if len(choices) == 0 {
			stay++
		} else {
			move++
		}
	}
	usable := func(target string) bool { return len(obstacles(&managed{}, target)) == 0 }
	if stay > 0 && move == 0 || !slices.ContainsFunc(c.place(rules, "", s).choices, usable) {
		return errors.New("no other node can take its guests; see trinas ha status")
	}
	return nil
}
