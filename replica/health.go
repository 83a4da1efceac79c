package replica

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// maxLoadBytes bounds Machine.Load.
const maxLoadBytes = 1 << 20

// reportTTL is how long the last report of a connected but silent node stays valid.
const reportTTL = 10 * time.Second

// arrival describes how a report has reached this node.
type arrival struct {
	ahead      time.Duration // the sender's wall clock minus this node's
	connection uint64        // the connection that carried the request (sessions.connection)
}

// peerReports holds the latest report of each node.
type peerReports struct {
	mu   sync.Mutex
	own  Machine
	by   map[uint64]status.Report
	via  map[uint64]arrival
	when map[uint64]time.Duration // arrival of each report, on the node's clock

	silent map[uint64]bool          // nodes that timed out since their last report
	clocks map[uint64]time.Duration // offsets of wrong clocks at the last check (watchClocks)
}

// SetHostReport sets the host report that this node sends to the others, until the next call.
func (n *Node) SetHostReport(m Machine) {
	if len(m.Load) > maxLoadBytes {
		m.Load = nil // readers then see no load, as with an older agent
	}
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	n.peerReports.own = m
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
		n.peerReports.mu.Lock()
		if t.Self {
			t.Machine, t.Ever = n.peerReports.own, true
		} else if when, ok := n.peerReports.when[m.ID]; ok {
			t.Machine, t.Ever, t.Age = n.peerReports.by[m.ID].Machine, true, n.opt.Clock()-when
		}
		n.peerReports.mu.Unlock()
		t.Health, t.Reason = n.healthOf(m)
		out = append(out, t)
	}
	return out
}

// storeReport stores a node's report, and drops the reports of nodes that are no longer members.
func (n *Node) storeReport(node uint64, r status.Report, via arrival) {
	if len(r.Machine.Load) > maxLoadBytes {
		r.Machine.Load = nil
	}
	s := n.cluster.State()
	if slices.ContainsFunc(r.Members, func(m cluster.Member) bool { return s.IsAhead(m.ID) }) {
		defer n.cluster.Changed()
	}
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	n.peerReports.by[node], n.peerReports.when[node] = r, n.opt.Clock()
	n.peerReports.via[node] = via
	delete(n.peerReports.silent, node)
	for id := range n.peerReports.by {
		if s.Node(id) == nil {
			delete(n.peerReports.by, id)
			delete(n.peerReports.when, id)
			delete(n.peerReports.via, id)
			delete(n.peerReports.silent, id)
		}
	}
}

// noteSilent records that a node has not answered in time.
func (n *Node) noteSilent(node uint64) {
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	n.peerReports.silent[node] = true
}

func (n *Node) isSilent(node uint64) bool {
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	return n.peerReports.silent[node]
}

// recent returns a node's latest report if it is no older than reportTTL.
func (n *Node) recent(node uint64) (r status.Report, ok bool) {
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	when, ok := n.peerReports.when[node]
	if !ok || n.opt.Clock()-when > reportTTL {
		return status.Report{}, false
	}
	return n.peerReports.by[node], true
}

// loadScore rates a node for new work; lower is better. A Healthy node scores 0 to 8, rising with
// its load. Degraded adds 16 and Unfit adds 32. The load is rounded down to eighths, so that noise
// does not affect decisions. Unknown values count as good.
func (n *Node) loadScore(node uint64) int {
	var m Machine
	if node == n.id {
		n.peerReports.mu.Lock()
		m = n.peerReports.own
		n.peerReports.mu.Unlock()
		m.Health, _ = n.ownHealth()
	} else {
		r, _ := n.recent(node)
		m = r.Machine
	}
	return 16*status.Rank(m.Health) + int(8*min(max(m.Busy, 0), 1))
}

// ownHealth returns this node's health and the reasons for it, based on the node's own state and on
// the host report (SetHostReport).
func (n *Node) ownHealth() (Health, string) {
	n.peerReports.mu.Lock()
	machine := n.peerReports.own
	n.peerReports.mu.Unlock()
	j := status.Judgement{Health: Healthy}
	if n.dismissed.Load() {
		j.Add(Unfit, "it was removed from the cluster")
	} else if n.Err() != nil {
		j.Add(Unfit, "its log has failed")
	}
	if n.speed.IsSlow() {
		j.Add(Unfit, "the disk of its log is slow")
	}
	if lack := n.lowSpaceText(); lack != "" {
		j.Add(Unfit, lack)
	}
	if n.IsWitness() {
		if err := n.witness.Failure(); err != nil {
			j.Add(Unfit, "it cannot store its votes: "+err.Error())
		}
	}
	if r := n.reachOf(cluster.Group); r.cutOff {
		j.Add(Unfit, fmt.Sprintf("it reaches %d of %d nodes that vote", len(r.reached), len(r.voters)))
	}
	if n.hasLostState() {
		j.Add(Degraded, "it has lost data that it had acknowledged, and has no vote until the others have brought it up to date")
	}
	n.mu.RLock()
	broken := slices.Sorted(maps.Keys(n.broken))
	anew := maps.Clone(n.rebuilds)
	n.mu.RUnlock()
	for _, id := range broken {
		if id == cluster.Group {
			j.Add(Degraded, "its copy of the cluster's state has failed")
			continue
		}
		if anew[id] != nil {
			j.Add(Degraded, fmt.Sprintf("its replica of volume %s is being rebuilt", n.cluster.VolumeName(id)))
			continue
		}
		j.Add(Degraded, fmt.Sprintf("its replica of volume %s has failed", n.cluster.VolumeName(id)))
	}
	for _, g := range n.groupList() {
		if r := g.Resyncs(); r != nil && g.Volume != nil {
			j.Add(Degraded, fmt.Sprintf("its replica of volume %s is being brought up to date", g.Name))
		}
	}
	j.Add(machine.Health, machine.Reason)
	return j.Health, j.Reason()
}

func (n *Node) hasLostState() bool {
	return withIncarnations(&n.incarnations, func(l *incarnationFile) bool { return len(l.Lost) > 0 })
}

// healthOf returns a member's health and the reason for it, as far as this node knows.
func (n *Node) healthOf(m *cluster.Member) (Health, string) {
	now := n.opt.Clock()
	switch {
	case m.ID == n.id:
		return n.ownHealth()
	case m.Pending != 0:
		return Unfit, "it has not finished joining"
	case !n.net.Connected(m.ID):
		away := n.sessions.age(m.ID, now).Round(time.Second)
		return Unfit, fmt.Sprintf("not connected for %s", away)
	}
	n.peerReports.mu.Lock()
	when, ever := n.peerReports.when[m.ID]
	r := n.peerReports.by[m.ID]
	n.peerReports.mu.Unlock()
	switch age := now - when; {
	case !ever:
		return "", ""
	case age > reportTTL:
		return Unfit, fmt.Sprintf("connected, but does not answer for %s", age.Round(time.Second))
	}
	return r.Machine.Health, r.Machine.Reason
}

// ledVolume is a volume as its primary has reported it.
type ledVolume struct {
	VolumeStatus
	primary uint64
}

// mergeVolumeReports merges the nodes' reports on the volumes that they lead. It uses the fresh reports
// first. For the other connected nodes it uses reports no older than reportTTL, unless this node
// knows a later term. It also returns, by node, the replicas that are out of service and the
// reasons.
func (n *Node) mergeVolumeReports(own status.Report, fresh map[uint64]status.Report) (all []ledVolume, failed map[string]map[volume.ID]string) {
	for _, v := range own.Leads {
		all = append(all, ledVolume{v, n.id})
	}
	failed = map[string]map[volume.ID]string{n.identity.Name: own.Failed}
	resyncs := map[string]map[volume.ID]group.ResyncStatus{n.identity.Name: own.Resyncs} // by node
	for id := range n.peers() {
		r, now := fresh[id]
		if !now {
			var ok bool
			if r, ok = n.recent(id); !ok || !n.net.Connected(id) {
				continue
			}
		}
		resyncs[n.cluster.NodeName(id)], failed[n.cluster.NodeName(id)] = r.Resyncs, r.Failed
		for _, v := range r.Leads {
			if g := n.group(uint64(v.ID)); !now && g != nil && g.Term() > v.Term {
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
