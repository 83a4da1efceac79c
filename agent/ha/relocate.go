package ha

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"trinas/agent/pve"
)

// restarts returns nil if HA starts a guest on another node when it has ended on its own and cannot start there, else why not.
// It is what the CRM of pve-ha-manager does with a resource (next_state_started, select_service_node): one in
// another state than "started" is left as it is, moves already, or waits for its node to be fenced.
func (c *Cluster) restarts(m *managed) error {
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
	if len(c.others(m, service.Node)) == 0 {
		return fmt.Errorf("HA would start %s on no other node: none is online that its rules and storages allow with the same priority as %s",
			m.Resource.SID, service.Node)
	}
	return nil
}

// others are the nodes on which HA tries a guest that cannot start on node: of those that are online and allowed only
// the ones with the highest priority, be node the only one, without those where a guest is that it must be kept apart from.
func (c *Cluster) others(m *managed, node string) (nodes []string) {
	best := math.MinInt
	for name, state := range c.Manager.Nodes {
		priority, allowed := c.priority(m.Resource.SID, name)
		if state != pve.NodeOnline || !allowed || priority < best {
			continue
		}
		if priority > best {
			best, nodes = priority, nil
		}
		nodes = append(nodes, name)
	}
	return slices.DeleteFunc(nodes, func(n string) bool {
		return n == node || c.keptApart(m.Resource.SID, n) || slices.ContainsFunc(m.disks, func(d disk) bool {
			return len(d.Nodes) > 0 && !slices.Contains(d.Nodes, n)
		})
	})
}

// priority is what the rules say of a resource on a node.
func (c *Cluster) priority(sid, node string) (priority int, allowed bool) {
	for _, a := range c.Affinities {
		if slices.Contains(a.Resources, sid) {
			if i := slices.Index(a.Nodes, node); i >= 0 {
				return a.Priorities[i], true
			}
			return -1, !a.Strict
		}
	}
	return 0, true
}

// keptApart reports whether a resource that this one must not be with is on the node, or moves there.
func (c *Cluster) keptApart(sid, node string) bool {
	return slices.ContainsFunc(c.Apart, func(set []string) bool {
		return slices.Contains(set, sid) && slices.ContainsFunc(set, func(other string) bool {
			s := c.Manager.Services[other]
			return other != sid && s.State != "stopped" && (s.Node == node || s.Target == node)
		})
	})
}
