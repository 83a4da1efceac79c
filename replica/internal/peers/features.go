package peers

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file tracks which features the other nodes support. During an upgrade a node must not use a
// feature that another one lacks: a node stops at a log entry that it does not know.

// Feature is something that an earlier release lacks.
type Feature int

const (
	Redirects      Feature = iota // cluster.RedirectVolume
	AddressLog                    // cluster.AddressNode
	KeyRenewal                    // changing over to a new certificate authority; see also RequireSafeRemoval
	Snapshots                     // operations of volume.LayersOp
	Disks                         // operations of volume.DisksOp
	ExactOps                      // operations of volume.ExactOp
	ReadLeases                    // group/readlease.go; every replica may become the leader
	Witnesses                     // also the report's Misses
	IndirectWrites                // log entries without their data (volume/plan.go)
	Quotas                        // cluster.SetQuota
	BadBlockMarks                 // operations of volume.BadBlocksOp
	Protection                    // cluster.ChangeSetting, and operations of volume.TrashOp
	LocalMerges                   // operations of volume.LocalMergeOp, and the node's settings allow them
	LocalMergeOps                 // the same, whatever the settings
	ProblemObjects                // status.Object, which came in the same release as volume.BadBlocksOp
	XXH3                          // block checksums of that kind
	featureCount
)

// features says how a node shows each feature. An older node leaves the field out, which reads as
// "not supported". The fields are part of the wire format, so each stays as long as a release
// reads it.
var features = [featureCount]struct {
	name     string                                   // for messages
	inReport func(node uint64, r *status.Report) bool // of a member
	inJoin   func(r *Offer) bool                      // nil: a node may join without the feature
}{
	Redirects:  {name: "changes to a move", inReport: func(_ uint64, r *status.Report) bool { return r.Redirects }},
	AddressLog: {name: "address changes", inReport: func(_ uint64, r *status.Report) bool { return r.Addresses }},
	KeyRenewal: {name: "key renewal", inReport: func(node uint64, r *status.Report) bool { return r.Keys[node] != "" },
		inJoin: func(r *Offer) bool { return r.Keys }},
	ProblemObjects: {name: "objects of problems", inReport: opsVersion(volume.BadBlocksOp)},
	Snapshots:      {name: "snapshots", inReport: opsVersion(volume.LayersOp)},
	Disks:          {name: "disks over NBD", inReport: opsVersion(volume.DisksOp)},
	ExactOps:       {name: "exact operations", inReport: opsVersion(volume.ExactOp)},
	ReadLeases:     {name: "read leases", inReport: func(_ uint64, r *status.Report) bool { return r.Grants }},
	Witnesses: {name: "witness", inReport: func(_ uint64, r *status.Report) bool { return r.Witnesses },
		inJoin: func(r *Offer) bool { return r.Witnesses }},
	IndirectWrites: {name: "indirect writes", inReport: func(_ uint64, r *status.Report) bool { return r.IndirectEntries }},
	Quotas: {name: "quotas", inReport: func(_ uint64, r *status.Report) bool { return r.Quotas },
		inJoin: func(r *Offer) bool { return r.Quotas }},
	BadBlockMarks: {name: "marks for bad blocks", inReport: opsVersion(volume.BadBlocksOp)},
	Protection: {name: "trash, restore points or mirrors", inReport: opsVersion(volume.TrashOp),
		inJoin: func(r *Offer) bool { return r.Ops >= volume.TrashOp }},
	LocalMerges:   {name: "local merges", inReport: func(_ uint64, r *status.Report) bool { return r.Ops >= volume.LocalMergeOp && !r.LogAll }},
	LocalMergeOps: {name: "merges past bad blocks", inReport: opsVersion(volume.LocalMergeOp)},
	XXH3:          {name: "XXH3 checksums", inReport: func(_ uint64, r *status.Report) bool { return r.XXH3 }},
}

func opsVersion(version int) func(uint64, *status.Report) bool {
	return func(_ uint64, r *status.Report) bool { return r.Ops >= version }
}

// AnnounceFeatures sets the flags by which this node shows its features. Package keys adds the keys.
func AnnounceFeatures(r *status.Report) {
	r.Redirects, r.Addresses, r.Grants, r.Witnesses, r.IndirectEntries = true, true, true, true, true
	r.Quotas, r.XXH3, r.Ops = true, true, volume.NewestOp
}

// ShownBy reports whether a node's report shows the feature. An empty report shows none.
func (f Feature) ShownBy(node uint64, r status.Report) bool { return features[f].inReport(node, &r) }

// AllowsJoin reports whether a joining node has the feature, or need not have it.
func (f Feature) AllowsJoin(r *Offer) bool {
	return features[f].inJoin == nil || features[f].inJoin(r)
}

// The five functions below differ in how they treat a node that has not answered.

// AllSupport reports whether all data nodes of a volume support a feature, including those that are
// about to get or lose a replica. It does not wait. A node that has not reported since it last
// connected blocks the feature, because it may now run an older version.
func (t *Table) AllSupport(id volume.ID, f Feature) bool {
	s := t.Cluster.State()
	v := s.VolumeByID(id)
	if v == nil {
		return false
	}
	return !slices.ContainsFunc(s.DataNodes(slices.Concat(v.Replicas, v.Leaving)), func(node uint64) bool { return !t.knownToSupport(node, f) })
}

func (t *Table) knownToSupport(node uint64, f Feature) bool {
	if node == t.Self {
		return t.Supports(f)
	}
	t.cache.mu.Lock()
	defer t.cache.mu.Unlock()
	return f.ShownBy(node, t.cache.by[node]) && t.cache.via[node].connection == t.Connection(node)
}

// RequireSupport fails if a data node of the volume answers, and lacks the feature. A node that is
// down does not block it: that node catches up once it is upgraded.
func (t *Table) RequireSupport(ctx context.Context, id volume.ID, f Feature) error {
	s := t.Cluster.State()
	v := s.VolumeByID(id)
	switch {
	case v == nil:
		return catalog.ErrNoVolume
	case t.AllSupport(id, f):
		return nil
	}
	reports := t.Gather(ctx)
	for _, node := range s.DataNodes(slices.Concat(v.Replicas, v.Leaving)) {
		if r, answers := reports[node]; answers && !f.ShownBy(node, r) {
			return f.MissingOn(t.Cluster.NodeName(node))
		}
	}
	return nil
}

// RequireKnownSupport is AllSupport that asks the nodes if it must, and names the one that blocks the
// feature. A node that is down counts by its last report.
func (t *Table) RequireKnownSupport(ctx context.Context, id volume.ID, f Feature) error {
	if t.AllSupport(id, f) {
		return nil
	}
	reports, s := t.GatherPatiently(ctx), t.Cluster.State()
	v := s.VolumeByID(id)
	if v == nil {
		return catalog.ErrNoVolume
	}
	for _, node := range s.DataNodes(slices.Concat(v.Replicas, v.Leaving)) {
		if t.knownToSupport(node, f) {
			continue
		}
		if _, answers := reports[node]; answers || node == t.Self {
			return f.MissingOn(t.Cluster.NodeName(node))
		}
		return f.unknownOn(t.Cluster.NodeName(node))
	}
	return nil
}

// RequireEverywhere fails unless every member answers and supports the feature. A member that is
// down blocks it, because it would stop at a command of the cluster's log that it does not know.
func (t *Table) RequireEverywhere(ctx context.Context, f Feature) error {
	reports := t.GatherPatiently(ctx)
	for _, m := range t.Cluster.State().Nodes {
		switch r, answers := reports[m.ID]; {
		case m.ID == t.Self || m.Lost != 0:
		case !answers:
			return f.unknownOn(m.Name)
		case !f.ShownBy(m.ID, r):
			return f.MissingOn(m.Name)
		}
	}
	return nil
}

// ConnectedWithout returns the connected nodes that lack a feature, or have no report in reports.
// A node that is down does not block the feature.
func (t *Table) ConnectedWithout(f Feature, reports map[uint64]status.Report) (ids []uint64) {
	for _, id := range t.IDs() {
		if t.Net.Connected(id) && !f.ShownBy(id, reports[id]) {
			ids = append(ids, id)
		}
	}
	return ids
}

// RequireSafeRemoval fails if removing a member could leave the cluster's group without a majority.
// A leader of the first release disconnects the member before it takes its vote away, so the others
// must be a majority without it. The release that corrected this also introduced KeyRenewal.
func (t *Table) RequireSafeRemoval(ctx context.Context, leaving *cluster.Member) error {
	s := t.Cluster.State()
	var voters, staying, down []uint64
	for _, m := range s.Joined() {
		if m.Lost != 0 {
			continue
		}
		voters = append(voters, m.ID)
		switch {
		case m.ID == leaving.ID:
		case t.ConnectedWith(m.ID):
			staying = append(staying, m.ID)
		default:
			down = append(down, m.ID)
		}
	}
	if quorum.Of(voters).HasMajority(staying) {
		return nil
	}
	reports := t.GatherPatiently(ctx)
	older := slices.DeleteFunc(voters, func(id uint64) bool {
		r, answers := reports[id]
		return !answers || KeyRenewal.ShownBy(id, r)
	})
	if len(older) == 0 {
		return nil
	}
	next := "upgrade " + strings.Join(t.Cluster.NodeNames(older), ", ")
	if len(down) > 0 {
		next = "start " + strings.Join(t.Cluster.NodeNames(down), ", ") + ", or " + next
	}
	return fmt.Errorf("node %q cannot leave yet: the cluster needs its vote for that, and a node with an older version could disconnect it too early: %s",
		leaving.Name, next)
}

// MissingOn is the error for a node that lacks the feature.
func (f Feature) MissingOn(node string) error {
	return fmt.Errorf("node %s is of an older version, which knows no %s: upgrade it first", node, features[f].name)
}

func (f Feature) unknownOn(node string) error {
	return fmt.Errorf("node %s does not answer, and may run a version without %s: start it, or remove it (trinas node remove %[1]s)",
		node, features[f].name)
}

// Offer is the part of a join request that shows the joining node's features.
type Offer struct {
	Keys      bool `json:"keys"` // supports a change of CA; not sent by the first release
	Witnesses bool `json:"witnesses"`
	Quotas    bool `json:"quotas,omitempty"`
	Ops       int  `json:"ops,omitempty"` // its volume.NewestOp; not sent up to release 0.2.0
}

// OwnOffer returns the features of this version.
func OwnOffer() Offer { return Offer{Keys: true, Witnesses: true, Quotas: true, Ops: volume.NewestOp} }
