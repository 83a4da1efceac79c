package status

import (
	"fmt"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/verify"
	"trinas/replica/volume"
)

// VolumeStatus describes one volume. Primary is "" while this node knows no primary.
type VolumeStatus struct {
	ID        volume.ID `json:"id"`
	Name      string    `json:"name"`
	Primary   string    `json:"primary"`
	Term      uint64    `json:"term"`
	Files     uint64    `json:"files"`
	UsedBytes uint64    `json:"used_bytes"`
	// SizeUnknown means that no replica has reported Files and UsedBytes.
	SizeUnknown bool `json:"size_unknown,omitempty"`
	// PrimaryReason says why that node is the primary, as one of the codes in trinas-network(7). PrimaryReasonText
	// says so in words. Primaries up to release 0.6.0 omit both.
	PrimaryReason     string `json:"primary_reason,omitempty"`
	PrimaryReasonText string `json:"primary_reason_text,omitempty"`
	// FreeBytes is how much more data a majority of the replicas can store within the quota, or 0 if
	// that is unknown.
	FreeBytes uint64 `json:"free_bytes"`
	// QuotaBytes limits UsedBytes; 0: no limit.
	QuotaBytes uint64 `json:"quota_bytes,omitempty"`
	// DiskFreeBytes is what FreeBytes would be without the quota. It is set only if there is one.
	DiskFreeBytes uint64 `json:"disk_free_bytes,omitempty"`
	// TrashSec is how long removed disks are kept; 0: the trash is off.
	TrashSec int64 `json:"trash_sec,omitempty"`
	// Settings has the settings that admins have made with trinas volume set, by the flag's name and in
	// the form that it takes. It lacks the quota, and agents up to release 0.4.0 omit it.
	Settings map[string]string `json:"settings,omitempty"`
	// Full means that the primary refuses writes that need space.
	Full     bool            `json:"full,omitempty"`
	Replicas []ReplicaStatus `json:"replicas"`
	// Leaving lists the nodes that keep their replica until other nodes have its data.
	Leaving []string `json:"leaving,omitempty"`
	// Clients is the allow list, longest prefixes first.
	Clients []volume.Rule `json:"clients"`
	// Verify is the state of verification, as the primary knows it.
	Verify *verify.Status `json:"verify,omitempty"`
	// BadBlocks is set while the primary knows of blocks that no reachable replica can supply.
	BadBlocks *BadBlocks `json:"bad_blocks,omitempty"`
	// Merges is set while the space of deleted snapshots has yet to be reclaimed.
	Merges *group.MergeStatus `json:"merges,omitempty"`
	// Missing counts the missing replicas that no node is known to be rebuilding.
	Missing int `json:"missing,omitempty"`

	// Heard is set while there is no primary. It is a lower bound on the time of this node's last
	// contact with one. The local replica may have lagged at that time.
	Heard time.Time `json:"heard,omitzero"`
	// Newest is set while there is no primary. It names the only node that has the newest writes,
	// according to the witness. The witness votes for no other node.
	Newest string `json:"newest,omitempty"`
	Margin Margin `json:"margin,omitzero"`

	voters quorum.Voters
}

// SizeOf returns the space that a volume uses, or an error if that is unknown. It returns 0 if there is nothing to
// copy: the volume is deleted, or its only replica is lost with a node that is being replaced.
func SizeOf(st *Status, id volume.ID) (bytes uint64, err error) {
	v := st.volume(id)
	isGone := func(node string) bool { return st.node(node).Leaving && !st.node(node).Connected }
	if isLost := len(v.Replicas) == 1 && slices.ContainsFunc(append(v.DataNodes(), v.Leaving...), isGone); v.SizeUnknown && !isLost {
		return 0, fmt.Errorf("the size of volume %s is unknown, because no complete replica answers: "+
			"fix what trinas health reports and try again, or delete the volume if it is lost", v.Name)
	}
	return v.UsedBytes, nil
}

// FreeKnown reports whether FreeBytes is known. It is not until the primary has reported.
func (v *VolumeStatus) FreeKnown() bool { return v.Primary != "" && (v.FreeBytes > 0 || v.Full) }

// DataNodes returns the nodes whose replicas store data, which excludes a witness.
func (v *VolumeStatus) DataNodes() (nodes []string) {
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
	// LagSec is the age of the oldest of them. Primaries up to release 0.2.0 omit it.
	LagSec float64 `json:"lag_sec,omitempty"`
	// LagAtLeast means that the replica was already unreachable or behind when the primary was
	// elected, so the real lag may be larger.
	LagAtLeast bool `json:"lag_at_least,omitempty"`
	// Reason is set for a Failed replica, and in any state while its pool is out of space.
	Reason string `json:"reason,omitempty"`

	// Pool is the pool that holds the replica. It is "" for the default pool, and while the node is
	// unreachable. PoolMove is set while that is not the volume's pool.
	Pool     string    `json:"pool,omitempty"`
	PoolMove *PoolMove `json:"pool_move,omitempty"`

	// Resync is set for a SyncTarget during its resync.
	Resync *group.ResyncStatus `json:"resync,omitempty"`
	// Damaged counts the ranges that the last verification found damaged and that are not yet
	// repaired.
	Damaged int `json:"damaged,omitempty"`
}

// StateOf converts a follower's progress to the state that users see.
func StateOf(p group.Progress) ReplicaState {
	switch {
	case p.Silent:
		return Outdated
	case p.UpToDate:
		return UpToDate
	default:
		return SyncTarget
	}
}

// replicaOn returns the replica on a node. Its state is Unknown if the volume lists none there.
func (v *VolumeStatus) replicaOn(node string) ReplicaStatus {
	if i := slices.IndexFunc(v.Replicas, func(r ReplicaStatus) bool { return r.Node == node }); i >= 0 {
		return v.Replicas[i]
	}
	return ReplicaStatus{Node: node, State: Unknown}
}

// Service describes whether a volume can be used through this node. Clients check it before they
// use the volume.
type Service struct {
	Cluster string    `json:"cluster"` // the cluster's id
	ID      volume.ID `json:"id"`
	Volume  string    `json:"volume"`
	Primary string    `json:"primary"` // "" while this node knows no primary

	// Serving is true if operations through this node are executed. Otherwise Reason explains why
	// not. CutOff is true if waiting is pointless: this node has reached no majority of the
	// volume's replicas for cutOffTime, and other nodes may well be serving the volume.
	Serving bool   `json:"serving"`
	CutOff  bool   `json:"cut_off"`
	Reason  string `json:"reason,omitempty"`
	// DisksMissing means that this node reaches enough nodes, but too many run without their data disks.
	DisksMissing bool `json:"disks_missing,omitempty"`

	// Health is this node's health. HealthReason explains why it is not Healthy.
	Health       Health `json:"health"`
	HealthReason string `json:"health_reason,omitempty"`

	// Wait is set if this node's requests for the volume are not served. Serving may still be true.
	Wait *Wait `json:"wait,omitempty"`

	// Space is the volume's last known used and free space. It is zero until this node has learned
	// it.
	Space volume.Space `json:"space"`
}
