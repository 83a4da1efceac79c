package replica

import (
	"context"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/volume"
)

// Status is what a node knows of the cluster. The JSON is an interface for programs: fields are
// added, never changed.
type Status struct {
	Cluster ClusterStatus  `json:"cluster"`
	Node    NodeStatus     `json:"node"` // this one
	Nodes   []NodeStatus   `json:"nodes"`
	Volumes []VolumeStatus `json:"volumes"`
	Log     LogStatus      `json:"log"`             // this node's
	Margin  Margin         `json:"margin,omitzero"` // the least of all volumes' and the cluster's own

	Health ClusterHealth `json:"health,omitzero"`
	Waits  []Wait        `json:"waits,omitempty"` // on all nodes that answer
}

// ClusterStatus names the cluster. Primary leads its own group; "" while nobody does.
type ClusterStatus struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Primary string `json:"primary"`

	Authority string `json:"authority"` // SHA-256 of its certificate, with which tokens end

	// SplitWinner is the node that serves all volumes if two nodes with data lose each other and both reach the witness.
	SplitWinner string `json:"split_winner,omitempty"`

	Lost  []LostNode `json:"lost,omitempty"`  // nodes that the others went on without, the newest last
	Split *Split     `json:"split,omitempty"` // there are two clusters
}

// LostNode is a node that the others went on without (Node.Survive).
type LostNode struct {
	Node string    `json:"node"`
	At   time.Time `json:"at"`
	By   string    `json:"by,omitempty"` // the node that went on
}

// Split tells of nodes that were taken for lost and live, or that took this one for lost: each side has acknowledged what the other one has not.
type Split struct {
	Nodes []string  `json:"nodes"` // of the other side, as far as this node has met them
	Since time.Time `json:"since"`
}

// NodeStatus is one node as this one sees it.
type NodeStatus struct {
	ID        uint64 `json:"id"`
	Name      string `json:"name"`
	Address   string `json:"address"`
	Connected bool   `json:"connected"`
	Witness   bool   `json:"witness,omitempty"` // it votes, and has no data
	Joining   bool   `json:"joining,omitempty"` // admitted, and not arrived yet: it counts for nothing
	Leaving   bool   `json:"leaving,omitempty"` // its replicas move to others; then it is no member any more
	Lost      bool   `json:"lost,omitempty"`    // the others went on without it, and it is listed only for volumes that have no other whole replica

	// ReachedBy names the nodes that reach it while this one does not: it is running, and the link between it and this node is down.
	ReachedBy []string `json:"reached_by,omitempty"`

	// Links are those from this node to it, in order of preference; none if its agent answers no probes.
	Links []LinkStatus `json:"links,omitempty"`

	AddressTrouble string `json:"address_trouble,omitempty"` // what is not as it should be about its address
	AddressRemedy  string `json:"address_remedy,omitempty"`  // what to do about that
	Twice          *Twice `json:"twice,omitempty"`           // it was seen on two machines within the last hour

	Health       Health `json:"health,omitempty"`
	HealthReason string `json:"health_reason,omitempty"` // why it is not Healthy

	// ClockAhead is how far its wall clock is ahead of what most nodes' show; 0 where that is no more than 5 s, or not known.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`
}

// LogStatus is the node's write-ahead log.
type LogStatus struct {
	Bytes      int64 `json:"bytes"`
	LimitBytes int64 `json:"limit_bytes"`
	Slow       bool  `json:"slow"` // its disk is; the node gives away what it leads
}

// VolumeStatus is one volume. Primary is "" while there is none that this node knows of.
type VolumeStatus struct {
	ID        volume.ID       `json:"id"`
	Name      string          `json:"name"`
	Primary   string          `json:"primary"`
	Term      uint64          `json:"term"`
	Files     uint64          `json:"files"`
	UsedBytes uint64          `json:"used_bytes"`
	FreeBytes uint64          `json:"free_bytes"`     // what a majority of the replicas can still take; 0 where that is not known
	Full      bool            `json:"full,omitempty"` // its primary refuses writes that need space
	Replicas  []ReplicaStatus `json:"replicas"`
	Leaving   []string        `json:"leaving,omitempty"` // nodes that keep it until others have what they have
	Clients   []volume.Rule   `json:"clients"`           // the allow list, the longest prefixes first
	Verify    *VerifyStatus   `json:"verify,omitempty"`  // as the primary knows it
	Missing   int             `json:"missing,omitempty"` // replicas that it lacks and that nobody is known to make anew

	// Heard is, without a primary, when this node was last in touch with one, at the earliest. Its replica may have lagged then.
	Heard time.Time `json:"heard,omitzero"`
	// Newest is, without a primary, the node that alone has the newest writes, as the witness knows: it elects no other.
	Newest string `json:"newest,omitempty"`
	Margin Margin `json:"margin,omitzero"`

	primary uint64
}

// Keepers are the nodes of the replicas that have data.
func (v *VolumeStatus) Keepers() (nodes []string) {
	for _, r := range v.Replicas {
		if r.Role != RoleWitness {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// ReplicaState is what users read, in DRBD's words.
type ReplicaState string

const (
	UpToDate   ReplicaState = "UpToDate"   // has everything that was acknowledged, but for what is on its way (group/lag.go)
	SyncTarget ReplicaState = "SyncTarget" // is being brought up to date
	Outdated   ReplicaState = "Outdated"   // out of touch or of room: may lack what was acknowledged
	Failed     ReplicaState = "Failed"     // out of service, its disk failed
	Unknown    ReplicaState = "Unknown"    // no primary to ask
)

// RoleWitness is the role of a replica without data. It is UpToDate when it can vote.
const RoleWitness = "witness"

// ReplicaStatus is one replica of a volume. Synced is the index of the newest entry that it is
// known to have synced; Lag how many entries the primary's log is ahead of that.
type ReplicaStatus struct {
	Node       string       `json:"node"`
	Role       string       `json:"role"` // "primary", "secondary", RoleWitness, or of Failed "diskless": its node's guests are served by the others
	State      ReplicaState `json:"state"`
	Synced     uint64       `json:"synced"`
	Applied    uint64       `json:"applied"` // known for this node's own and the primary's
	LagEntries uint64       `json:"lag_entries"`
	LagBytes   uint64       `json:"lag_bytes,omitempty"` // of the log, of one that is not UpToDate, as far as the log reaches back
	Reason     string       `json:"reason,omitempty"`    // of Failed, and of any state while its node is out of room

	Resync  *group.ResyncStatus `json:"resync,omitempty"`  // of SyncTarget, while data is copied
	Damaged int                 `json:"damaged,omitempty"` // ranges that its last verification found damaged and that are not repaired
}

const (
	// statusWait bounds how long Status waits for the other nodes. For those that take longer there is
	// what they told before (Gather).
	statusWait = 25 * time.Millisecond
	// silentWait is the same for those that did not answer the last time.
	silentWait = 5 * time.Millisecond
	// leaderWait is the same for who needs to know how things are now.
	leaderWait = 300 * time.Millisecond
)

// Status gathers the cluster's state. It answers within statusWait, whatever the others do: those that do
// not answer are shown as they were heard last, for heardKeep.
func (n *Node) Status(ctx context.Context) Status {
	return n.status(n.gatherReports(ctx, statusWait, silentWait))
}

// Known is Status without asking anybody.
func (n *Node) Known() Status { return n.status(nil) }

// status puts together what this node knows, and what others have told just now (fresh) or before.
func (n *Node) status(fresh map[uint64]report) Status {
	s := n.cluster.State()
	name := func(id uint64) string {
		if m := s.Node(id); m != nil {
			return m.Name
		}
		return ""
	}
	out := Status{
		Cluster: ClusterStatus{ID: n.identity.Cluster, Name: n.identity.ClusterName, Authority: n.authority.facts(n.own.Load().CA).fingerprint},
		Node:    NodeStatus{ID: n.id, Name: n.identity.Name, Connected: true, Witness: n.IsWitness()},
		Nodes:   make([]NodeStatus, 0, len(s.Nodes)),
	}
	if !n.IsWitness() {
		out.Log = LogStatus{Bytes: n.wal.Bytes(), LimitBytes: n.opt.LogBytes, Slow: n.speed.isSlow()}
	}
	out.Cluster.Primary = name(n.leaderOf(cluster.Group))
	out.Cluster.Lost = lostNodes(&s)
	if nodes, since := n.split.now(n.opt.Clock()); len(nodes) > 0 {
		out.Cluster.Split = &Split{Nodes: nodes, Since: since}
	}
	own := n.ownReport()
	known, failed := n.volumesHeard(own, fresh)
	clocks := n.clocksOff()
	for i := range s.Nodes {
		m := &s.Nodes[i]
		ns := NodeStatus{ID: m.ID, Name: m.Name, Address: n.addressOf(*m), Twice: n.twice.of(m.ID), Witness: m.Witness,
			Connected: n.connectedWith(m.ID), Joining: m.Pending != 0, Leaving: m.Leaving, Lost: m.Lost != 0}
		if !ns.Connected && !ns.Joining && !ns.Lost {
			ns.ReachedBy = n.reachedBy(&s, m.ID)
		}
		ns.AddressTrouble, ns.AddressRemedy = n.addressTrouble(*m)
		ns.Health, ns.HealthReason = n.healthOf(m)
		ns.ClockAhead, ns.Links = clocks[m.ID], n.links.monitor.Links(m.ID)
		if m.ID == n.id {
			out.Node = ns
		}
		out.Nodes = append(out.Nodes, ns)
	}
	for _, v := range s.Volumes {
		var vs VolumeStatus
		if i := slices.IndexFunc(known, func(k VolumeStatus) bool { return k.ID == v.ID }); i >= 0 {
			vs = known[i]
		} else {
			vs = n.unheard(&v)
		}
		vs.Clients, vs.Leaving = rulesOf(v), n.names(ids16(v.Leaving))
		for i := range vs.Replicas {
			r := &vs.Replicas[i]
			if m := s.NodeNamed(r.Node); m != nil && m.Witness {
				r.Role, r.LagEntries, r.LagBytes = RoleWitness, 0, 0
			}
			if reason, ok := failed[r.Node][v.ID]; ok {
				r.Role, r.State, r.Reason = "diskless", Failed, reason
			}
		}
		n.showLacks(&vs, s)
		for _, m := range s.Nodes { // a replica that is made anew is none for a while
			reason, ok := failed[m.Name][v.ID]
			if ok && !slices.ContainsFunc(vs.Replicas, func(r ReplicaStatus) bool { return r.Node == m.Name }) {
				vs.Replicas = append(vs.Replicas, ReplicaStatus{Node: m.Name, Role: "diskless", State: Failed, Reason: reason})
			}
		}
		if vs.Missing = 0; v.UnderReplicated() && len(v.Leaving) == 0 && len(vs.Replicas) <= len(v.Replicas) {
			vs.Missing = 1
		}
		out.Volumes = append(out.Volumes, vs)
	}
	slices.SortFunc(out.Volumes, func(a, b VolumeStatus) int { return int(a.ID) - int(b.ID) })
	gaps := n.gaps(&s)
	out.findMargins(append(n.faultyLinks(&s), gaps...))
	if keepers := slices.DeleteFunc(s.Seated(), func(m cluster.Member) bool { return m.Witness }); len(keepers) == 2 && s.Witness() != nil {
		out.Cluster.SplitWinner = name(n.splitWinner(keepers[0].ID, keepers[1].ID))
	}
	var problems []Problem
	for _, m := range s.Nodes {
		r := own
		if m.ID != n.id {
			r, _ = n.recent(m.ID)
		}
		if m.ID == n.id || n.net.Connected(m.ID) {
			out.Waits, problems = append(out.Waits, r.Waits...), append(problems, r.Problems...)
		}
	}
	out.judge(problems, gaps, n.opt.Clock()-max(n.links.opened, time.Duration(n.clusterLed.Load())))
	return out
}

// unheard describes a volume whose primary has told nothing: as far as this node's own replica knows.
func (n *Node) unheard(v *cluster.Volume) VolumeStatus {
	out := VolumeStatus{ID: v.ID, Name: v.Name}
	leader := uint64(0)
	if g := n.group(uint64(v.ID)); g != nil && g.Volume != nil {
		stat := g.Volume.Stat()
		out.Files, out.UsedBytes = uint64(stat.Files), stat.UsedBytes
		if view := g.View(); view.Leader != n.id && n.net.Connected(view.Leader) {
			leader = view.Leader
			out.Primary, out.primary, out.Term = n.nameOf(leader), leader, view.Term
		}
	}
	if leader == 0 {
		out.Heard = moment(n.touchedAt(uint64(v.ID)))
		if id := n.newest(v); id != 0 {
			out.Newest = n.nameOf(id)
		}
	}
	for _, id := range v.Replicas {
		r := ReplicaStatus{Node: n.nameOf(id), Role: "secondary", State: Unknown}
		if id == leader {
			r.Role = "primary"
		}
		out.Replicas = append(out.Replicas, r)
	}
	return out
}
