// Package cluster is the replicated state that all nodes agree on: the cluster's members, the
// volumes and the nodes that store them, the clients that may mount them, and the trusted
// certificates.
//
// The state is a function of the commands in a log (Machine.Apply), and is the same on every node
// and in every version. A node stops if it meets a command, or a field of a command, that its
// version does not know. The effect of a command must never depend on a clock, a disk or another
// node.
//
// Floor 2.
package cluster

import (
	"slices"

	"trinas/replica/volume"
)

// Group is the id of the group in which every node takes part. Volumes' groups have the
// index of an entry of its log, which is above 1.
const Group = 1

// Member is a node of the cluster.
type Member struct {
	ID      uint64 `json:"id"` // never used again
	Name    string `json:"name"`
	Address string `json:"address"` // host:port for the other nodes

	// Witness: it votes, and has neither guests' data nor the authority's key (witness.go). For life.
	Witness bool `json:"witness,omitempty"`

	// Pending is when the node was admitted, in nanoseconds since 1970; 0 once it has arrived: it
	// runs, and has the cluster's state. Until then it counts for nothing: it gets no replica and
	// no vote, its name and address are free to who has a token, and after TokenLife it is dropped.
	Pending int64 `json:"pending,omitempty"`

	// Replaces is the node whose place this one takes when it arrives.
	Replaces uint64 `json:"replaces,omitempty"`
	Leaving  bool   `json:"leaving,omitempty"` // its replicas move to others; then it is no member any more

	LeftBy uint64 `json:"left_by,omitempty"` // with Leaving: the node that was asked for it
	// Lost is when the others went on without it (replica/internal/survive), in nanoseconds since 1970. It stays in the list only as long as a
	// volume has its replicas nowhere else, and counts for nothing.
	Lost int64 `json:"lost,omitempty"`
}

// Volume is a volume as the cluster knows it.
type Volume struct {
	ID       volume.ID `json:"id"`
	Name     string    `json:"name"`
	Replicas []uint64  `json:"replicas"` // nodes; one may be a witness
	Created  int64     `json:"created"`  // nanoseconds since 1970

	// Clients is the allow list, in the order of volume.WithRule; never changed in place.
	Clients []volume.Rule `json:"clients,omitempty"`

	// QuotaBytes limits the volume's used space; 0: no limit.
	QuotaBytes uint64 `json:"quota_bytes,omitempty"`

	// Settings holds the volume's other settings, which have no meaning to this package. The map is
	// replaced, never changed.
	Settings map[string]string `json:"settings,omitempty"`

	// Founders are the nodes that the volume was made on, once it has moved: its group's configuration
	// at index 1. Joined are those that came later, ever; a node's replica then begins empty, outside of the
	// configuration. Leaving are those that have data still, although they are not wanted any more.
	Founders []uint64 `json:"founders,omitempty"`
	Joined   []uint64 `json:"joined,omitempty"`
	Leaving  []uint64 `json:"leaving,omitempty"`

	// Grows: it has one replica only because there were no nodes for more (replica/internal/placement/count.go).
	Grows bool `json:"grows,omitempty"`
	// Bereft is the value of LostReplicas (replica/internal/survive). With
	// two replicas it needs both.
	Bereft bool `json:"bereft,omitempty"`
}

// IsRebuilding reports whether a volume lacks a replica: it is created with an odd number, and one that is being rebuilt (replica/internal/local/rebuild.go)
// leaves before it comes again. Nothing else is changed of it meanwhile, so that a node in the middle of that
// can tell a state from before from one after.
func (v *Volume) IsRebuilding() bool { return len(v.Replicas)%2 == 0 }

// UnderReplicated reports whether a volume has fewer replicas than it shall have.
func (v *Volume) UnderReplicated() bool { return v.IsRebuilding() || v.LostReplicas() }

// LostReplicas reports whether the volume has yet to replace replicas that were on lost nodes.
func (v *Volume) LostReplicas() bool { return v.Bereft }

// State is what the cluster group's log builds up. Every node but a witness holds the authority's key:
// root on any node could read every volume anyway, and any node can so admit another.
type State struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"` // 32 hex digits
	Name    string `json:"name"`
	CA      string `json:"ca"`     // PEM
	CAKey   string `json:"ca_key"` // PEM

	NextNode uint64   `json:"next_node"`
	Nodes    []Member `json:"nodes"`   // by id
	Volumes  []Volume `json:"volumes"` // by id
	Tokens   []Token  `json:"tokens"`

	// Removed are former nodes, the newest last, as far as nodes of this version were there (removed.go).
	Removed []Removal `json:"removed,omitempty"`
	// Forked is when nodes that were lost were last left out (replica/internal/survive), in nanoseconds since 1970: if they live, there are two
	// clusters since then.
	Forked int64 `json:"forked,omitempty"`
	// Keys are what the members were known by when the authority was renewed last; never changed in place.
	Keys map[uint64]string `json:"keys,omitempty"`
}

// IsAhead reports whether a node has joined after this state was.
func (s *State) IsAhead(node uint64) bool { return s.NextNode > 0 && node >= s.NextNode }

// Formats of the state. It has rulesFormat from the first rule on, so that a version that knows no
// rules refuses it instead of forgetting them; witnessFormat from the first witness on;
// quotaFormat from the first quota on; and settingsFormat from the first setting on.
const (
	FirstFormat    = 1
	rulesFormat    = 2
	witnessFormat  = 3
	quotaFormat    = 4
	settingsFormat = 5
	newestFormat   = settingsFormat // the newest that this version knows
	MaxTokens      = 64
	MaxVolumes     = 1024
	MaxNodes       = 64
)

// HadQuota reports whether a quota was ever set. Versions without quotas cannot take part since.
func (s *State) HadQuota() bool { return s.Format >= quotaFormat }

func (s State) clone() State {
	s.Nodes = slices.Clone(s.Nodes)
	s.Volumes = slices.Clone(s.Volumes)
	s.Tokens = slices.Clone(s.Tokens)
	s.Removed = slices.Clone(s.Removed)
	return s
}

func (s *State) Volume(name string) *Volume {
	for i := range s.Volumes {
		if s.Volumes[i].Name == name {
			return &s.Volumes[i]
		}
	}
	return nil
}

func (s *State) VolumeByID(id volume.ID) *Volume {
	for i := range s.Volumes {
		if s.Volumes[i].ID == id {
			return &s.Volumes[i]
		}
	}
	return nil
}

func (s *State) NodeNamed(name string) *Member {
	for i := range s.Nodes {
		if s.Nodes[i].Name == name {
			return &s.Nodes[i]
		}
	}
	return nil
}

func (s *State) Node(id uint64) *Member {
	for i := range s.Nodes {
		if s.Nodes[i].ID == id {
			return &s.Nodes[i]
		}
	}
	return nil
}

// ReplicasPerVolume is how many nodes keep a volume, where there are as many.
const ReplicasPerVolume = 3

// FirstNode is the id of the node that made the cluster.
const FirstNode = 1

// Emptied reports whether a node leaves the cluster and has no replica any more.
func (s *State) Emptied(id uint64) bool {
	m := s.Node(id)
	return m != nil && m.Leaving && !slices.ContainsFunc(s.Volumes, func(v Volume) bool {
		return slices.Contains(v.Replicas, id) || slices.Contains(v.Leaving, id)
	})
}

// Joined are the nodes that have arrived.
func (s *State) Joined() []Member {
	return slices.DeleteFunc(slices.Clone(s.Nodes), func(m Member) bool { return m.Pending != 0 })
}
