package ha

import (
	"cmp"
	"fmt"
	"slices"

	"trinas/replica"
)

// Guest says where a guest that HA manages runs, and where it could run.
type Guest struct {
	SID     string      `json:"sid"` // "vm:100"
	Name    string      `json:"name"`
	Node    string      `json:"node"`             // that HA has it on
	State   string      `json:"state"`            // HA's: "started", "error", ...; "new" while its manager has not taken note of it
	Disarm  string      `json:"disarm,omitempty"` // while HA is disarmed: "freeze", or "ignore" when the guest can be handled by hand
	Volumes []Volume    `json:"volumes"`
	Nodes   []Candidate `json:"nodes"` // Proxmox's nodes, sorted
}

// Volume is a volume on which a guest has disks. Primary is "" while it has no primary.
type Volume struct {
	Name    string `json:"name"`
	Primary string `json:"primary"`
}

// Candidate says whether a node could take the guest now. While HA is disarmed, that means a move
// by hand.
type Candidate struct {
	Node    string   `json:"node"`
	Able    bool     `json:"able"`
	Reasons []string `json:"reasons"` // why it is not
}

// Status judges every guest that HA manages and that has a disk on trinas, as this node sees the cluster.
func Status(c Cluster, st replica.Status) []Guest {
	out, rules := []Guest{}, c.rules()
	for _, m := range c.managed() {
		service := c.Manager.Services[m.Resource.SID]
		g := Guest{SID: m.Resource.SID, Name: m.Name, Node: cmp.Or(service.Node, m.Guest.Node),
			State: cmp.Or(service.State, "new"), Disarm: c.Manager.Disarmed(), Volumes: []Volume{}, Nodes: []Candidate{}}
		if m.Resource.State == "ignored" {
			g.State = "ignored"
		}
		if g.Disarm == "ignore" { // HA does not notice when it moves
			g.Node = m.Guest.Node
		}
		for _, name := range m.volumes() {
			g.Volumes = append(g.Volumes, Volume{name, primaryOf(st, name)})
		}
		barred := c.place(rules, m.Resource.SID, situation{}).barred
		for _, node := range c.Nodes {
			reasons := slices.Concat(barred[node], m.storageReasons(node), trinasReasons(&m, node, st))
			g.Nodes = append(g.Nodes, Candidate{Node: node, Able: len(reasons) == 0, Reasons: append([]string{}, reasons...)})
		}
		out = append(out, g)
	}
	return out
}

func primaryOf(st replica.Status, volume string) string {
	for _, v := range st.Volumes {
		if v.Name == volume {
			return v.Primary
		}
	}
	return ""
}

// trinasReasons lists the reasons why the node's agent could not serve the guest.
func trinasReasons(m *managed, node string, st replica.Status) (reasons []string) {
	i := slices.IndexFunc(st.Nodes, func(n replica.NodeStatus) bool { return !n.Joining && n.IsOn(node) })
	switch {
	case i < 0:
		return []string{"it is not a member of the trinas cluster"}
	case st.Nodes[i].Witness:
		reasons = append(reasons, "it is the witness, which serves no volume")
	case !st.Nodes[i].Connected:
		return []string{"its agent is not connected to " + st.Node.Name}
	case st.Nodes[i].Health == replica.Unfit:
		reasons = append(reasons, "its agent is unfit: "+st.Nodes[i].HealthReason)
	}
	for _, volume := range m.volumes() {
		switch {
		case !slices.ContainsFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Name == volume }):
			reasons = append(reasons, fmt.Sprintf("there is no volume %s", volume))
		case primaryOf(st, volume) == "":
			reasons = append(reasons, fmt.Sprintf("volume %s has no primary", volume))
		}
	}
	return reasons
}
