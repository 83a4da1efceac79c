package replica

import (
	"context"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/quorum"

	"trinas/replica/volume"
)

// Status is a node's view of the cluster. Its JSON is an interface for programs: fields are added,
// but never changed.
type Status struct {
	Cluster ClusterStatus  `json:"cluster"`
	Node    NodeStatus     `json:"node"` // this node
	Nodes   []NodeStatus   `json:"nodes"`
	Volumes []VolumeStatus `json:"volumes"`
	Log     LogStatus      `json:"log"`             // this node's log
	Margin  Margin         `json:"margin,omitzero"` // minimum over the volumes and cluster group

	Health ClusterHealth `json:"health,omitzero"`
	Waits  []Wait        `json:"waits,omitempty"` // from all nodes that answer

	// The input of tally. It is not part of the JSON, so clients use Margin and Health.
	cluster        groupReport
	clusterMembers []uint64    // see expectedVoters
	lostData       []replicaAt // the replicas that have lost objects
	brokenLinks    []quorum.BrokenLink
}

// ClusterStatus identifies the cluster. Primary is the leader of the cluster group, or "" while
// there is none.
type ClusterStatus struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Primary string `json:"primary"`

	// Authority is the SHA-256 of the cluster's CA certificate. Join tokens end with it.
	Authority string `json:"authority"`

	// SplitWinner is the node that serves all volumes if the two data nodes lose contact with each
	// other while both reach the witness.
	SplitWinner string `json:"split_winner,omitempty"`

	Lost  []LostNode `json:"lost,omitempty"`  // nodes that were declared lost, newest last
	Split *Split     `json:"split,omitempty"` // set after a split brain
}

// LostNode is a node that was declared lost, so that the others could continue without it
// (Node.Survive).
type LostNode struct {
	Node string    `json:"node"`
	At   time.Time `json:"at"`
	By   string    `json:"by,omitempty"` // the node that continued
}

// Split describes a split brain: nodes that were declared lost are still running, or have declared
// this node lost. Each side has acknowledged writes that the other side lacks.
type Split struct {
	Nodes []string  `json:"nodes"` // the nodes of the other side that this node has seen
	Since time.Time `json:"since"`
}

// NodeStatus is one node as this one sees it.
type NodeStatus struct {
	ID        uint64 `json:"id"`
	Name      string `json:"name"`
	Address   string `json:"address"`
	Connected bool   `json:"connected"`
	Witness   bool   `json:"witness,omitempty"` // votes, but stores no data
	// Joining means that the node was admitted but has not arrived yet. It is not counted for any
	// purpose.
	Joining bool `json:"joining,omitempty"`
	// Leaving means that the node's replicas are moving to other nodes. It then stops being a
	// member.
	Leaving bool `json:"leaving,omitempty"`
	// Lost means that the others have continued without the node. It remains listed only for
	// volumes that have no other complete replica.
	Lost bool `json:"lost,omitempty"`

	// ReachedBy names the nodes that reach the node while this one does not. If there are any, the
	// node is running and its link to this node is down.
	// Like Links, it is a pointer. Use ReachedByList.
	ReachedBy *[]string `json:"reached_by,omitempty"`

	// Links are the links from this node to the node, in order of preference. There are none if its
	// agent does not answer probes.
	// It is a pointer so that NodeStatus stays comparable, as it was released. Use LinkList.
	Links *[]LinkStatus `json:"links,omitempty"`

	// AddressTrouble describes a problem with the node's address.
	AddressTrouble string `json:"address_trouble,omitempty"`
	// AddressRemedy tells the admin how to fix AddressTrouble.
	AddressRemedy string `json:"address_remedy,omitempty"`
	// Twice is set if the node was seen on two machines within the last hour.
	Twice *Twice `json:"twice,omitempty"`

	Health       Health `json:"health,omitempty"`
	HealthReason string `json:"health_reason,omitempty"` // why it is not Healthy

	// Damage is set while the node is known to have damaged files that it needs at its next start.
	// It is a clause such as "the file /var/lib/trinas/node.json is damaged".
	Damage string `json:"damage,omitempty"`

	// ClockAhead is how far the node's wall clock is ahead of that of most nodes. It is 0 if the
	// offset is unknown or at most 5 s.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`

	restored      bool // it was restored from a backup, and has no vote in some group
	clusterFailed bool // see report.clusterFailed
}

// ReachedByList returns the content of ReachedBy, or nil.
func (n NodeStatus) ReachedByList() []string {
	if n.ReachedBy == nil {
		return nil
	}
	return *n.ReachedBy
}

// LinkList returns the content of Links, or nil.
func (n NodeStatus) LinkList() []LinkStatus {
	if n.Links == nil {
		return nil
	}
	return *n.Links
}

// LogStatus describes the node's write-ahead log.
type LogStatus struct {
	Bytes      int64 `json:"bytes"`
	LimitBytes int64 `json:"limit_bytes"`
	Slow       bool  `json:"slow"` // the log's disk is slow, so the node gives up its leaderships
}

// VolumeStatus describes one volume. Primary is "" while this node knows no primary.
type VolumeStatus struct {
	ID        volume.ID `json:"id"`
	Name      string    `json:"name"`
	Primary   string    `json:"primary"`
	Term      uint64    `json:"term"`
	Files     uint64    `json:"files"`
	UsedBytes uint64    `json:"used_bytes"`
	// FreeBytes is how much more data a majority of the replicas can store within the quota, or 0 if
	// that is unknown.
	FreeBytes uint64 `json:"free_bytes"`
	// QuotaBytes limits UsedBytes; 0: no limit.
	QuotaBytes uint64 `json:"quota_bytes,omitempty"`
	// DiskFreeBytes is what FreeBytes would be without the quota. It is set only if there is one.
	DiskFreeBytes uint64 `json:"disk_free_bytes,omitempty"`
	// TrashSec is how long removed disks are kept; 0: the trash is off.
	TrashSec int64 `json:"trash_sec,omitempty"`
	// Full means that the primary refuses writes that need space.
	Full     bool            `json:"full,omitempty"`
	Replicas []ReplicaStatus `json:"replicas"`
	// Leaving lists the nodes that keep their replica until other nodes have its data.
	Leaving []string `json:"leaving,omitempty"`
	// Clients is the allow list, longest prefixes first.
	Clients []volume.Rule `json:"clients"`
	// Verify is the state of verification, as the primary knows it.
	Verify *VerifyStatus `json:"verify,omitempty"`
	// Merges is set while the space of deleted snapshots has yet to be reclaimed.
	Merges *MergeStatus `json:"merges,omitempty"`
	// Missing counts the missing replicas that no node is known to be rebuilding.
	Missing int `json:"missing,omitempty"`

	// Heard is set while there is no primary. It is a lower bound on the time of this node's last
	// contact with one. The local replica may have lagged at that time.
	Heard time.Time `json:"heard,omitzero"`
	// Newest is set while there is no primary. It names the only node that has the newest writes,
	// according to the witness. The witness votes for no other node.
	Newest string `json:"newest,omitempty"`
	Margin Margin `json:"margin,omitzero"`

	primary uint64
	voters  quorum.Voters
}

// FreeKnown reports whether FreeBytes is known. It is not until the primary has reported.
func (v *VolumeStatus) FreeKnown() bool { return v.Primary != "" && (v.FreeBytes > 0 || v.Full) }

// Keepers returns the nodes whose replicas store data, which excludes a witness.
func (v *VolumeStatus) Keepers() (nodes []string) {
	for _, r := range v.Replicas {
		if r.Role != RoleWitness {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// ReplicaState is the state of a replica as shown to users, in DRBD's terms.
type ReplicaState string

const (
	// UpToDate means that the replica has every acknowledged write, except for those still in
	// flight to it (group/lag.go).
	UpToDate ReplicaState = "UpToDate"
	// SyncTarget means that the replica is being brought up to date.
	SyncTarget ReplicaState = "SyncTarget"
	// Outdated means that the replica is unreachable or out of space, and may lack acknowledged
	// writes.
	Outdated ReplicaState = "Outdated"
	// Failed means that the replica is out of service because its disk failed.
	Failed ReplicaState = "Failed"
	// Unknown means that there is no primary to ask.
	Unknown ReplicaState = "Unknown"
)

// RoleWitness is the role of a replica without data. It is UpToDate when it can vote.
const RoleWitness = "witness"

// ReplicaStatus describes one replica of a volume. Synced is the index of the newest entry that the
// replica is known to have synced. LagEntries is the number of entries by which the primary's log
// is ahead of that.
type ReplicaStatus struct {
	Node string `json:"node"`
	// Role is "primary", "secondary" or RoleWitness. A Failed replica has the role "diskless": the
	// other replicas serve the guests on its node.
	Role   string       `json:"role"`
	State  ReplicaState `json:"state"`
	Synced uint64       `json:"synced"`
	// Applied is known only for the primary's replica.
	Applied    uint64 `json:"applied"`
	LagEntries uint64 `json:"lag_entries"`
	// LagBytes is the size of those entries. A block that was overwritten counts each time.
	LagBytes uint64 `json:"lag_bytes,omitempty"`
	// LagSec is the age of the oldest of them. Primaries up to version daec1dc omit it.
	LagSec float64 `json:"lag_sec,omitempty"`
	// LagAtLeast means that the replica was already unreachable or behind when the primary was
	// elected, so the real lag may be larger.
	LagAtLeast bool `json:"lag_at_least,omitempty"`
	// Reason is set for a Failed replica, and in any state while the node is out of space.
	Reason string `json:"reason,omitempty"`

	// Resync is set for a SyncTarget during its resync.
	Resync *group.ResyncStatus `json:"resync,omitempty"`
	// Damaged counts the ranges that the last verification found damaged and that are not yet
	// repaired.
	Damaged int `json:"damaged,omitempty"`
}

const (
	// statusWait bounds how long Status waits for the other nodes. For slower nodes it uses their
	// previous reports (Gather).
	statusWait = 25 * time.Millisecond
	// silentWait replaces statusWait for nodes that did not answer the last time.
	silentWait = 5 * time.Millisecond
	// leaderWait replaces statusWait for callers that need current reports.
	leaderWait = 300 * time.Millisecond
)

// Status gathers the cluster's state. It returns within statusWait, even if other nodes do not
// answer. Such a node is shown with its last report, for up to reportTTL.
func (n *Node) Status(ctx context.Context) Status {
	return n.status(n.gatherReports(ctx, statusWait, silentWait))
}

// Known is like Status, but uses only cached reports and asks no other node.
func (n *Node) Known() Status { return n.status(nil) }

// status combines this node's own knowledge with the other nodes' reports, both fresh and cached.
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
	known, failed := n.mergeVolumeReports(own, fresh)
	clocks := n.clocksOff()
	var led bool
	if out.cluster, led = own.Groups[cluster.Group]; !led {
		out.cluster = n.reportOnGroup(&s, cluster.Group)
	}
	out.clusterMembers = expectedVoters(&s, cluster.Group)
	var problems []Problem
	for i := range s.Nodes {
		m := &s.Nodes[i]
		ns := NodeStatus{ID: m.ID, Name: m.Name, Address: n.addressOf(*m), Twice: n.duplicates.of(m.ID), Witness: m.Witness,
			Connected: n.connectedWith(m.ID), Joining: m.Pending != 0, Leaving: m.Leaving, Lost: m.Lost != 0}
		if !ns.Connected && !ns.Joining && !ns.Lost {
			if by := n.reachedBy(&s, m.ID); len(by) > 0 {
				ns.ReachedBy = &by
			}
		}
		ns.AddressTrouble, ns.AddressRemedy = n.addressTrouble(*m)
		ns.Health, ns.HealthReason = n.healthOf(m)
		ns.ClockAhead = clocks[m.ID]
		ns.Damage = n.damageOf(m.ID)
		if links := n.links.monitor.Links(m.ID); len(links) > 0 {
			ns.Links = &links
		}
		r := own
		if m.ID != n.id {
			r, _ = n.recent(m.ID)
		}
		if m.ID == n.id || n.net.Connected(m.ID) {
			out.Waits, problems = append(out.Waits, r.Waits...), append(problems, r.Problems...)
			ns.restored, ns.clusterFailed = r.Forgot, r.clusterFailed()
			for _, id := range r.LostData {
				out.lostData = append(out.lostData, replicaAt{id, m.ID})
			}
		}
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
			vs = n.localVolumeStatus(&v)
		}
		vs.Clients, vs.Leaving, vs.TrashSec = rulesOf(v), n.cluster.NodeNames(v.Leaving), int64(n.TrashTime(v.ID).Seconds())
		vs.voters = n.reportOnGroup(&s, uint64(v.ID)).Voters
		for i := range vs.Replicas {
			r := &vs.Replicas[i]
			if m := s.NodeNamed(r.Node); m != nil && m.Witness {
				r.Role, r.LagEntries, r.LagBytes, r.LagSec, r.LagAtLeast = RoleWitness, 0, 0, 0, false
			}
			if reason, ok := failed[r.Node][v.ID]; ok {
				r.Role, r.State, r.Reason = "diskless", Failed, reason
			}
		}
		n.markOutOfSpace(&vs, s)
		for _, m := range s.Nodes { // a replica that is being rebuilt is temporarily not a member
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
	out.brokenLinks = append(n.faultyLinks(&s), gaps...)
	out.findMargins()
	if keepers := slices.DeleteFunc(s.Seated(), func(m cluster.Member) bool { return m.Witness }); len(keepers) == 2 && s.Witness() != nil {
		out.Cluster.SplitWinner = name(n.splitWinner(keepers[0].ID, keepers[1].ID))
	}
	out.judge(problems, gaps, n.opt.Clock()-max(n.links.opened, time.Duration(n.clusterLed.Load())))
	return out
}

// localVolumeStatus describes a volume whose primary has not reported, using the local replica's knowledge.
func (n *Node) localVolumeStatus(v *cluster.Volume) VolumeStatus {
	out := VolumeStatus{ID: v.ID, Name: v.Name, QuotaBytes: v.QuotaBytes}
	leader := uint64(0)
	if g := n.group(uint64(v.ID)); g != nil && g.Volume != nil {
		stat := g.Volume.Stat()
		out.Files, out.UsedBytes = uint64(stat.Files), stat.UsedBytes
		if view := g.View(); view.Leader != n.id && n.net.Connected(view.Leader) {
			leader = view.Leader
			out.Primary, out.primary, out.Term = n.cluster.NodeName(leader), leader, view.Term
		}
	}
	if leader == 0 {
		out.Heard = moment(n.quorumContactAt(uint64(v.ID)))
		if id := n.soleUpToDateNode(v); id != 0 {
			out.Newest = n.cluster.NodeName(id)
		}
	}
	for _, id := range v.Replicas {
		r := ReplicaStatus{Node: n.cluster.NodeName(id), Role: "secondary", State: Unknown}
		if id == leader {
			r.Role = "primary"
		}
		out.Replicas = append(out.Replicas, r)
	}
	return out
}
