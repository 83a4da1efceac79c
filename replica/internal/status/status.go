// Package status derives margins, problems and verdicts from the reports of the nodes. It also has
// the types of those reports, and of the status that programs read.
//
// It must never read a clock or do I/O, so every rule can be tested without a cluster. Floor 3.
package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/internal/link"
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
	cluster        GroupReport
	clusterMembers []uint64    // see ExpectedVoters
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

	// Host is the name of the node's host, if that differs from Name, as after the host was renamed.
	Host string `json:"host,omitempty"`

	// ReachedBy names the nodes that reach the node while this one does not. If there are any, the
	// node is running and its link to this node is down.
	// Like Links, it is a pointer. Use ReachedByList.
	ReachedBy *[]string `json:"reached_by,omitempty"`

	// Links are the links from this node to the node, in order of preference. There are none if its
	// agent does not answer probes.
	// It is a pointer so that NodeStatus stays comparable, as it was released. Use LinkList.
	Links *[]link.Status `json:"links,omitempty"`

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
	// ReadErrors counts the unreadable sectors of the node's data disk since its agent started. It is 0
	// again a week after the last one.
	ReadErrors int `json:"read_errors,omitempty"`

	// Pools are the storage pools of a connected data node, the default one first. A node up to release
	// 0.4.0 reports none. Like Links, it is a pointer. Use PoolList.
	Pools *[]PoolStatus `json:"pools,omitempty"`

	// Diskless says what is wrong with the node's data directory, while the node runs without it. It
	// then has no replica and no vote, and serves its guests from the other nodes.
	Diskless string `json:"diskless,omitempty"`

	// ClockAhead is how far the node's wall clock is ahead of that of most nodes. It is 0 if the
	// offset is unknown or at most 5 s.
	ClockAhead time.Duration `json:"clock_ahead_ns,omitempty"`

	restored      bool // it was restored from a backup, and has no vote in some group
	full          bool // its default pool accepts no new data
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
func (n NodeStatus) LinkList() []link.Status {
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

// Twice describes a node that runs on two machines, for example after a machine was cloned with its
// data directory.
type Twice struct {
	Older   string    `json:"older"`   // the host that continues as the node
	Younger string    `json:"younger"` // the host that was rejected and has stopped
	Seen    time.Time `json:"seen"`
}

// volume returns a volume's status, or an empty status if there is no such volume.
func (st *Status) volume(id volume.ID) *VolumeStatus {
	if i := slices.IndexFunc(st.Volumes, func(v VolumeStatus) bool { return v.ID == id }); i >= 0 {
		return &st.Volumes[i]
	}
	return &VolumeStatus{}
}

// node returns a node's status, or an empty status if there is no such node.
func (st *Status) node(name string) *NodeStatus {
	if i := slices.IndexFunc(st.Nodes, func(n NodeStatus) bool { return n.Name == name }); i >= 0 {
		return &st.Nodes[i]
	}
	return &NodeStatus{}
}

func linkInUse(n *NodeStatus) link.Status {
	if i := slices.IndexFunc(n.LinkList(), func(l link.Status) bool { return l.InUse }); i >= 0 {
		return n.LinkList()[i]
	}
	return link.Status{State: link.Unknown}
}

// nodeByID returns a node's status. A node that has left the cluster may still be a voter for a
// moment, and is then reported as not connected.
func (st *Status) nodeByID(id uint64) *NodeStatus {
	if i := slices.IndexFunc(st.Nodes, func(n NodeStatus) bool { return n.ID == id }); i >= 0 {
		return &st.Nodes[i]
	}
	return &NodeStatus{ID: id, Name: fmt.Sprintf("node %d", id)}
}

// namesOf returns the names of nodes.
func (st *Status) namesOf(ids []uint64) (names []string) {
	for _, id := range ids {
		names = append(names, st.nodeByID(id).Name)
	}
	return names
}

// IsUpToDate reports whether a node's replica of a volume is UpToDate.
func IsUpToDate(st Status, id volume.ID, node string) bool {
	return st.volume(id).replicaOn(node).State == UpToDate
}

// IsOn reports whether a host name, such as Proxmox's name of a node, means this node.
func (n NodeStatus) IsOn(host string) bool {
	return strings.EqualFold(n.Name, host) || n.Host != "" && strings.EqualFold(n.Host, host)
}
