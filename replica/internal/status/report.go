package status

import (
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// Report is the status that a node sends to another node (call.Status). Older nodes omit Machine.
type Report struct {
	// Leads describes the volumes that the sender leads.
	Leads []VolumeStatus `json:"leads"`
	// Resyncs describes the resyncs of the sender's own replicas.
	Resyncs map[volume.ID]group.ResyncStatus `json:"resyncs"`
	// Failed holds the reason for each of the sender's replicas that is out of service.
	Failed map[volume.ID]string `json:"failed"`
	// Lack says where the sender is low on free space, and by how much.
	Lack string `json:"lack"`
	// Machine describes the sender's host. Its Health is that of the node.
	Machine Machine `json:"machine"`

	// Feature flags (peers/features.go) and other facts about the sender. Older nodes omit them.
	Redirects       bool             `json:"redirects"`            // supports cluster.RedirectVolume
	Addresses       bool             `json:"addresses"`            // supports cluster.AddressNode
	Overlooked      bool             `json:"overlooked,omitempty"` // has a one-way link (replica/peer_oneway.go)
	Ops             int              `json:"ops"`                  // its volume.NewestOp
	Grants          bool             `json:"grants"`               // supports group/readlease.go
	Witnesses       bool             `json:"witnesses"`            // supports witnesses
	IndirectEntries bool             `json:"receipts"`             // supports indirect entries
	XXH3            bool             `json:"xxh3,omitempty"`       // supports block checksums of that kind
	LogAll          bool             `json:"log_all,omitempty"`    // has Options.LogAll
	Members         []cluster.Member `json:"members"`              // the members that it knows of
	// FreeBytes is the free space of the sender's data directory beyond the reserve. It is at least
	// 1, because 0 identifies an older node.
	FreeBytes uint64 `json:"room_bytes"`

	// Marks holds a witness's position in each group.
	Marks map[uint64]group.WitnessPosition `json:"marks,omitempty"`
	// Misses lists the nodes that the sender is not connected with. Older nodes omit it.
	Misses []uint64 `json:"misses,omitempty"`
	// Silent lists the nodes that have not answered the sender for peers.SessionTime. Older nodes omit
	// it.
	Silent []uint64 `json:"silent,omitempty"`

	// The term and index of the last entry in the sender's cluster log. Older nodes omit them.
	ClusterTerm uint64 `json:"cluster_term"`
	ClusterLast uint64 `json:"cluster_last"`
	// Majority is when the sender was last in contact with a majority of the nodes
	// (package lastquorum). Older nodes omit it.
	Majority int64 `json:"majority"`

	// Older nodes omit all of these.
	Keys            map[uint64]string `json:"keys"`             // key fingerprints, its own too
	Authority       string            `json:"authority"`        // its CA's transport.Fingerprint
	CertificateEnds time.Time         `json:"certificate_ends"` // expiry of its certificate
	WallClock       int64             `json:"wall_clock"`       // nanoseconds since 1970

	// Releases up to 0.2.0 omit all of these.
	Quotas   bool      `json:"quotas,omitempty"` // supports cluster.SetQuota
	Waits    []Wait    `json:"waits,omitempty"`
	Problems []Problem `json:"problems,omitempty"`
	Impaired []uint64  `json:"impaired,omitempty"` // peers whose link is unusable for data
	Forgot   bool      `json:"forgot,omitempty"`   // restored from a backup; no vote in some group

	// Damage is the sender's NodeStatus.Damage. LostData lists the volumes whose replica there has
	// lost objects. Releases up to 0.3.0 omit both.
	Damage   string      `json:"damage,omitempty"`
	LostData []volume.ID `json:"lost_data,omitempty"`
	// ReadErrors is the sender's NodeStatus.ReadErrors. Releases up to 0.4.0 omit it.
	ReadErrors int `json:"read_errors,omitempty"`

	// Pools is the sender's NodeStatus.Pools. InPools names the pool of each of its replicas that is not
	// in the default one, and PoolMoves has those that belong into another. Lack, FreeBytes and ReadErrors
	// describe the default pool. Releases up to 0.4.0 omit all three.
	Pools     []PoolStatus           `json:"pools,omitempty"`
	InPools   map[volume.ID]string   `json:"in_pools,omitempty"`
	PoolMoves map[volume.ID]PoolMove `json:"pool_moves,omitempty"`

	// Diskless is the sender's NodeStatus.Diskless. Releases up to 0.3.0 ignore it, and learn from
	// Failed that the sender does not count.
	Diskless string `json:"diskless,omitempty"`

	// PeakTimes has diskhealth.Monitor.PeakTime by pool. Releases up to 0.6.0 omit it.
	PeakTimes map[string]time.Duration `json:"peak_times_ns,omitempty"`
	// Sizes has the size of each of the sender's complete replicas. Releases up to 0.6.0 omit it.
	Sizes map[volume.ID]ReplicaSize `json:"sizes,omitempty"`

	// Groups describes the groups that the sender leads, by ID. Releases up to 0.3.0 omit it.
	Groups map[uint64]GroupReport `json:"groups,omitempty"`
}

// clusterFailed reports whether the sender's disk keeps it from voting in the cluster group.
func (r *Report) clusterFailed() bool {
	_, failed := r.Failed[cluster.Group]
	return failed || slices.ContainsFunc(r.Problems, WitnessFailed.Matches)
}

// ForWitness removes the names of guests and files from a report that is sent to a witness.
func (r *Report) ForWitness() {
	r.Machine.Load = nil
	for i := range r.Leads {
		r.Leads[i].Verify, r.Leads[i].BadBlocks = nil, nil
	}
}

// DropUntrustedFields removes the fields that a witness is not trusted with from a report that it has sent.
// By reporting members and their keys, a witness could otherwise get any node admitted.
func (r *Report) DropUntrustedFields(id uint64) {
	r.Pools, r.InPools, r.PoolMoves, r.Sizes = nil, nil, nil, nil
	r.Leads, r.Groups, r.Waits, r.Members, r.Keys = nil, nil, nil, nil, map[uint64]string{id: r.Keys[id]}
}

// ReplicaSize is the size of a replica that has applied the log up to an index.
type ReplicaSize struct {
	Applied   uint64 `json:"applied"`
	Files     uint64 `json:"files"`
	UsedBytes uint64 `json:"used_bytes"`
}

// GroupReport is a leader's report on the configuration of its group.
type GroupReport struct {
	Term   uint64        `json:"term"`
	Voters quorum.Voters `json:"voters"`
	// Lagging lists the members that are not UpToDate. It is set only for the cluster group, because
	// report.Leads has the state of a volume's replicas.
	Lagging []uint64 `json:"lagging,omitempty"`
}

// ExpectedVoters returns the nodes that vote in a group, or will once they have caught up, according
// to the cluster state. For the cluster group it predicts the result of nextStep.
func ExpectedVoters(s *cluster.State, id uint64) (nodes []uint64) {
	if v := s.VolumeByID(volume.ID(id)); v != nil {
		return quorum.Voters{Incoming: v.Replicas, Outgoing: v.Leaving}.All()
	}
	var witness []uint64
	for _, m := range s.Joined() {
		switch {
		case m.Lost != 0 || s.Emptied(m.ID):
		case m.Witness:
			witness = []uint64{m.ID}
		default:
			nodes = append(nodes, m.ID)
		}
	}
	if len(nodes)%2 == 0 {
		nodes = append(nodes, witness...)
	}
	return nodes
}
