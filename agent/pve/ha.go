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

// The formats are those of pve-ha-manager 5, and of the groups of 4, as read in their sources.

// Resource is a guest that HA manages (ha/resources.cfg). SID names it there: "vm:100", "ct:101".
type Resource struct {
	SID         string
	State       string // that HA is to keep it in: "started", "stopped", "disabled", "ignored"
	MaxRestart  int
	MaxRelocate int

	group string
}

// ManagerStatus is what the CRM has written last (ha/manager_status).
type ManagerStatus struct {
	Master   string                   `json:"master_node"`
	Nodes    map[string]string        `json:"node_status"` // "online", "maintenance", "unknown", "fence", "gone"
	Services map[string]ServiceStatus `json:"service_status"`

	// Requests are what commands have asked for nodes. A node that only shuts down is in maintenance without one.
	Requests map[string]struct {
		Maintenance any `json:"maintenance"` // Perl's truth: 1, or not there
	} `json:"node_request"`
	Disarm *struct {
		Mode  string `json:"mode"`  // "freeze", "ignore"
		State string `json:"state"` // "disarming", "disarmed"
	} `json:"disarm"` // since Proxmox VE 9.2; nil: HA is armed
}

// MaintenanceAsked reports whether a command has put the node, in whatever case, into maintenance mode and none has ended
// that. Which one it was HA does not keep.
func (s *ManagerStatus) MaintenanceAsked(node string) bool {
	for name, r := range s.Requests {
		if strings.EqualFold(name, node) {
			return !slices.Contains([]any{nil, false, 0.0, "", "0"}, r.Maintenance)
		}
	}
	return false
}

// Disarmed is how HA treats its resources while it is disarmed, when it starts, moves and fences nothing: "freeze", or
// "ignore" when they can be handled by hand. "": it is armed.
func (s *ManagerStatus) Disarmed() string {
	if s.Disarm == nil {
		return ""
	}
	return cmp.Or(s.Disarm.Mode, "unknown")
}

// ServiceStatus is one resource's.
type ServiceStatus struct {
	Node   string `json:"node"`
	State  string `json:"state"`
	Target string `json:"target"` // while it moves
}

// NodeOnline is the CRM's word for a node that can be given guests.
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

// MaintenanceQueued reports whether a command that puts the node, in whatever case, into maintenance mode waits for the CRM,
// which looks every 10 s.
func (d Dir) MaintenanceQueued(node string) (bool, error) {
	raw, err := d.read("ha/crm_commands")
	return slices.ContainsFunc(strings.Split(string(raw), "\n"), func(line string) bool {
		return strings.EqualFold(line, "enable-node-maintenance "+node)
	}), err
}

// ManagerStatus reads the CRM's state; empty where HA was never used.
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

// Quorum is what corosync says (.members): whether this node is of a majority, and which nodes it sees.
type Quorum struct {
	Quorate bool
	Online  []string // sorted

	Addresses map[string]string // by node, where they are known
}

// Quorum reads it. A Proxmox node without a cluster has none.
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
