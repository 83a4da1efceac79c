package pve

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// The formats follow the sources of pve-ha-manager 5, and those of version 4 for groups.

// Resource is a guest that HA manages (ha/resources.cfg). SID names it there: "vm:100", "ct:101".
type Resource struct {
	SID         string
	State       string // the requested state: "started", "stopped", "disabled", "ignored"
	MaxRestart  int
	MaxRelocate int

	group string
}

// ManagerStatus is the last state that HA's cluster resource manager (CRM) has written (ha/manager_status).
type ManagerStatus struct {
	Master   string                   `json:"master_node"`
	Nodes    map[string]string        `json:"node_status"` // "online", "maintenance", "unknown", "fence", "gone"
	Services map[string]ServiceStatus `json:"service_status"`

	// Requests holds the modes that commands have requested for nodes. A node that is shutting down is in
	// maintenance without a request.
	Requests map[string]struct {
		Maintenance any `json:"maintenance"` // a Perl boolean: 1, or absent
	} `json:"node_request"`
	Disarm *struct {
		Mode  string `json:"mode"`  // "freeze", "ignore"
		State string `json:"state"` // "disarming", "disarmed"
	} `json:"disarm"` // since Proxmox VE 9.2; nil: HA is armed
}

// MaintenanceAsked reports whether a command has put the node into maintenance mode, and none has ended that.
// It ignores the case of the name. HA does not record who gave the command.
func (s *ManagerStatus) MaintenanceAsked(node string) bool {
	for name, r := range s.Requests {
		if strings.EqualFold(name, node) {
			return !slices.Contains([]any{nil, false, 0.0, "", "0"}, r.Maintenance)
		}
	}
	return false
}

// Disarmed returns "" if HA is armed. A disarmed HA starts, moves and fences nothing. The result is then its
// mode: "freeze", or "ignore" if resources can be managed by hand.
func (s *ManagerStatus) Disarmed() string {
	if s.Disarm == nil {
		return ""
	}
	return cmp.Or(s.Disarm.Mode, "unknown")
}

// ServiceStatus is the state of one resource.
type ServiceStatus struct {
	Node   string `json:"node"`
	State  string `json:"state"`
	Target string `json:"target"` // while it moves
}

// NodeOnline is the CRM's state of a node that can receive guests.
const NodeOnline = "online"

// Resources reads HA's resources, by SID.
func (d Dir) Resources() ([]Resource, error) {
	raw, err := d.read("ha/resources.cfg")
	if err != nil {
		return nil, err
	}
	var out []Resource
	for _, s := range parseSections(raw) {
		r := Resource{SID: s.kind + ":" + s.id, State: "started", MaxRestart: 1, MaxRelocate: 1, group: s.values["group"]}
		if state := s.values["state"]; state != "" && state != "enabled" {
			r.State = state
		}
		for key, into := range map[string]*int{"max_restart": &r.MaxRestart, "max_relocate": &r.MaxRelocate} {
			if n, err := strconv.Atoi(s.values[key]); err == nil {
				*into = n
			}
		}
		out = append(out, r)
	}
	slices.SortFunc(out, func(a, b Resource) int { return strings.Compare(a.SID, b.SID) })
	return out, nil
}

// MaintenanceQueued reports whether a command to put the node into maintenance mode is waiting for the CRM,
// which reads its queue every 10 s. It ignores the case of the name.
func (d Dir) MaintenanceQueued(node string) (bool, error) {
	raw, err := d.read("ha/crm_commands")
	return slices.ContainsFunc(strings.Split(string(raw), "\n"), func(line string) bool {
		return strings.EqualFold(line, "enable-node-maintenance "+node)
	}), err
}

// ManagerStatus reads the CRM's state. It is empty if HA was never used.
func (d Dir) ManagerStatus() (ManagerStatus, error) {
	var out ManagerStatus
	raw, err := d.read("ha/manager_status")
	if err != nil || len(raw) == 0 {
		return out, err
	}
	if err := json.Unmarshal(raw, &out); err != nil {
		return out, fmt.Errorf("decode %s/ha/manager_status: %w", d, err)
	}
	return out, nil
}

var shutdownPolicy = regexp.MustCompile(`(?m)^ha:.*\bshutdown_policy=(\w+)`)

// ShutdownPolicy reads what HA does with a node's guests when the node is shut down (datacenter.cfg).
func (d Dir) ShutdownPolicy() (string, error) {
	raw, err := d.read("datacenter.cfg")
	if err != nil {
		return "", err
	}
	if m := shutdownPolicy.FindSubmatch(raw); m != nil {
		return string(m[1]), nil
	}
	return "conditional", nil
}

// Quorum is corosync's view (.members): whether this node belongs to a majority, and which nodes are online.
type Quorum struct {
	Quorate bool
	Online  []string // sorted

	Addresses map[string]string // by node, where they are known
}

// Quorum reads corosync's view. A Proxmox node without a cluster has none.
func (d Dir) Quorum() (Quorum, error) {
	var file struct {
		Cluster struct {
			Quorate int `json:"quorate"`
		} `json:"cluster"`
		Nodes map[string]struct {
			Online int    `json:"online"`
			IP     string `json:"ip"`
		} `json:"nodelist"`
	}
	raw, err := d.read(".members")
	if err == nil && len(raw) > 0 {
		err = json.Unmarshal(raw, &file)
	}
	if err != nil {
		return Quorum{}, fmt.Errorf("read %s/.members: %w", d, err)
	}
	q := Quorum{Quorate: file.Cluster.Quorate == 1, Addresses: map[string]string{}}
	for name, n := range file.Nodes {
		if n.IP != "" {
			q.Addresses[name] = n.IP
		}
		if n.Online == 1 {
			q.Online = append(q.Online, name)
		}
	}
	slices.Sort(q.Online)
	return q, nil
}
