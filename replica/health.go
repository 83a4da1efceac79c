package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// SetHostReport sets the host report that this node sends to the others, until the next call.
func (n *Node) SetHostReport(m Machine) {
	if len(m.Load) > peers.MaxLoadBytes {
		m.Load = nil // readers then see no load, as with an older agent
	}
	n.hostReport.Store(&m)
}

// Told is a node's latest host report, as returned by HostReports.
type Told struct {
	Node string
	Self bool
	// Connected is true if the node is reachable now. Ever is true if it has reported since this
	// node started, and Age is the age of that report.
	Connected, Ever bool
	Age             time.Duration
	Machine
}

// HostReports returns the latest host report of each node, including this one, ordered by node
// number. It never blocks.
func (n *Node) HostReports() []Told {
	s := n.cluster.State()
	out := make([]Told, 0, len(s.Nodes))
	for i := range s.Nodes {
		m := &s.Nodes[i]
		t := Told{Node: m.Name, Self: m.ID == n.id, Connected: m.ID == n.id || n.net.Connected(m.ID)}
		if t.Self {
			t.Machine, t.Ever = *n.hostReport.Load(), true
		} else if r, age, ok := n.peers.Latest(m.ID); ok {
			t.Machine, t.Ever, t.Age = r.Machine, true, age
		}
		t.Health, t.Reason = n.healthOf(m)
		out = append(out, t)
	}
	return out
}

// loadScore rates a node for new work; lower is better. A Healthy node scores 0 to 8, rising with
// its load. Degraded adds 16 and Unfit adds 32. The load is rounded down to eighths, so that noise
// does not affect decisions. Unknown values count as good.
func (n *Node) loadScore(node uint64) int {
	var m Machine
	if node == n.id {
		m = *n.hostReport.Load()
		m.Health, _ = n.ownHealth()
	} else {
		r, _ := n.peers.Recent(node)
		m = r.Machine
	}
	return 16*status.Rank(m.Health) + int(8*min(max(m.Busy, 0), 1))
}

// ownHealth returns this node's health and the reasons for it, based on the node's own state and on
// the host report (SetHostReport).
func (n *Node) ownHealth() (Health, string) {
	machine := *n.hostReport.Load()
	j := status.Judgement{Health: Healthy}
	if n.eviction.Evicted() {
		j.Add(Unfit, "it was removed from the cluster")
	} else if n.Err() != nil {
		j.Add(Unfit, "its log has failed")
	}
	for _, c := range n.ownConditions() {
		j.Add(c.kind.NodeHealth, c.reason)
	}
	for _, p := range n.Pools() {
		if p.Lack != "" && p.Name != DefaultPool {
			j.Add(Degraded, fmt.Sprintf("its pool %s accepts no new data", p.Name))
		}
	}
	if r := n.service.ReachOf(cluster.Group); r.CutOff {
		j.Add(Unfit, fmt.Sprintf("it reaches %d of %d nodes that vote", len(r.Reached), len(r.Voters)))
	}
	if n.diskless != nil {
		j.Add(Degraded, "it runs without its data disk")
	}
	n.supervisor.AddHealth(&j)
	j.Add(machine.Health, machine.Reason)
	return j.Health, j.Reason()
}

// failures returns this node's replicas that are out of service.
func (n *Node) failures() (all []local.Failure) {
	if n.diskless == nil {
		return n.supervisor.Failures()
	}
	for _, v := range n.cluster.AssignedTo(n.id) {
		all = append(all, local.Failure{ID: v.ID, Err: errors.New("the node runs without its data disk")})
	}
	return all
}

// ledVolume is a volume as its primary has reported it.
type ledVolume struct {
	VolumeStatus
	primary uint64
}

// mergeVolumeReports merges the nodes' reports on the volumes that they lead. It uses the fresh reports
// first. For the other connected nodes it uses reports no older than peers.ReportTTL, unless this node
// knows a later term. It also returns, by node, the replicas that are out of service and the
// reasons.
func (n *Node) mergeVolumeReports(own status.Report, fresh map[uint64]status.Report) (all []ledVolume, failed map[string]map[volume.ID]string) {
	for _, v := range own.Leads {
		all = append(all, ledVolume{v, n.id})
	}
	failed = map[string]map[volume.ID]string{n.identity.Name: own.Failed}
	resyncs := map[string]map[volume.ID]group.ResyncStatus{n.identity.Name: own.Resyncs} // by node
	for _, id := range n.peers.IDs() {
		r, now := fresh[id]
		if !now {
			var ok bool
			if r, ok = n.peers.Recent(id); !ok || !n.net.Connected(id) {
				continue
			}
		}
		resyncs[n.cluster.NodeName(id)], failed[n.cluster.NodeName(id)] = r.Resyncs, r.Failed
		for _, v := range r.Leads {
			if g := n.replicas.Get(uint64(v.ID)); !now && g != nil && g.Term() > v.Term {
				continue
			}
			v.Replicas = slices.Clone(v.Replicas) // do not modify the stored report
			all = append(all, ledVolume{v, id})
		}
	}
	// Two nodes may briefly both believe that they lead. The higher term wins.
	slices.SortFunc(all, func(a, b ledVolume) int {
		return cmp.Or(cmp.Compare(a.ID, b.ID), cmp.Compare(b.Term, a.Term))
	})
	all = slices.CompactFunc(all, func(a, b ledVolume) bool { return a.ID == b.ID })
	for _, v := range all {
		for i := range v.Replicas {
			if r, ok := resyncs[v.Replicas[i].Node][v.ID]; ok && v.Replicas[i].State == SyncTarget {
				v.Replicas[i].Resync = &r
			}
		}
	}
	return all, failed
}

// healthOf returns a member's health and the reason for it, as far as this node knows.
func (n *Node) healthOf(m *cluster.Member) (Health, string) {
	if m.ID == n.id {
		return n.ownHealth()
	}
	return n.peers.Health(m)
}
