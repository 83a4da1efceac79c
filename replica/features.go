package replica

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file tracks which features the other nodes support. During an upgrade a node must not use a
// feature that another one lacks: a node stops at a log entry that it does not know.

// feature is something that an earlier release lacks.
type feature int

const (
	featureRedirects      feature = iota // cluster.RedirectVolume
	featureAddressLog                    // cluster.AddressNode
	featureKeyRenewal                    // changing over to a new certificate authority
	featureSnapshots                     // operations of volume.LayersOp
	featureDisks                         // operations of volume.DisksOp
	featureExactOps                      // operations of volume.ExactOp
	featureReadLeases                    // group/readlease.go; every replica may become the leader
	featureWitnesses                     // also the report's Misses
	featureIndirectWrites                // log entries without their data (volume/plan.go)
	featureQuotas                        // cluster.SetQuota
	featureProtection                    // cluster.ChangeSetting, and operations of volume.TrashOp
	featureCount
)

// features says how a node shows each feature. An older node leaves the field out, which reads as
// "not supported". The fields are part of the wire format, so each stays as long as a release
// reads it.
var features = [featureCount]struct {
	name     string                                   // for messages
	inReport func(node uint64, r *status.Report) bool // of a member
	inJoin   func(r *joinRequest) bool                // nil: a node may join without the feature
}{
	featureRedirects:  {name: "changes to a move", inReport: func(_ uint64, r *status.Report) bool { return r.Redirects }},
	featureAddressLog: {name: "address changes", inReport: func(_ uint64, r *status.Report) bool { return r.Addresses }},
	featureKeyRenewal: {name: "key renewal", inReport: func(node uint64, r *status.Report) bool { return r.Keys[node] != "" },
		inJoin: func(r *joinRequest) bool { return r.Keys }},
	featureSnapshots:  {name: "snapshots", inReport: opsVersion(volume.LayersOp)},
	featureDisks:      {name: "disks over NBD", inReport: opsVersion(volume.DisksOp)},
	featureExactOps:   {name: "exact operations", inReport: opsVersion(volume.ExactOp)},
	featureReadLeases: {name: "read leases", inReport: func(_ uint64, r *status.Report) bool { return r.Grants }},
	featureWitnesses: {name: "witness", inReport: func(_ uint64, r *status.Report) bool { return r.Witnesses },
		inJoin: func(r *joinRequest) bool { return r.Witnesses }},
	featureIndirectWrites: {name: "indirect writes", inReport: func(_ uint64, r *status.Report) bool { return r.Receipts }},
	featureQuotas: {name: "quotas", inReport: func(_ uint64, r *status.Report) bool { return r.Quotas },
		inJoin: func(r *joinRequest) bool { return r.Quotas }},
	featureProtection: {name: "trash, restore points or mirrors", inReport: opsVersion(volume.TrashOp),
		inJoin: func(r *joinRequest) bool { return r.Ops >= volume.TrashOp }},
}

func opsVersion(version int) func(uint64, *status.Report) bool {
	return func(_ uint64, r *status.Report) bool { return r.Ops >= version }
}

// announceFeatures sets the flags by which this node shows its features. reportKeys adds the keys.
func announceFeatures(r *status.Report) {
	r.Redirects, r.Addresses, r.Grants, r.Witnesses, r.Receipts = true, true, true, true, true
	r.Quotas, r.Ops = true, volume.NewestOp
}

// shownBy reports whether a node's report shows the feature. An empty report shows none.
func (f feature) shownBy(node uint64, r status.Report) bool { return features[f].inReport(node, &r) }

// allowsJoin reports whether a joining node has the feature, or need not have it.
func (f feature) allowsJoin(r *joinRequest) bool {
	return features[f].inJoin == nil || features[f].inJoin(r)
}

// The four functions below differ in how they treat a node that has not answered.

// allSupport reports whether all data nodes of a volume support a feature, including those that are
// about to get or lose a replica. It does not wait. A node that has not reported since it last
// connected blocks the feature, because it may now run an older version.
func (n *Node) allSupport(id volume.ID, f feature) bool {
	s := n.cluster.State()
	v := s.VolumeByID(id)
	if v == nil {
		return false
	}
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	return !slices.ContainsFunc(s.DataNodes(slices.Concat(v.Replicas, v.Leaving)), func(node uint64) bool {
		r := n.peerReports.by[node]
		return node != n.id && (!f.shownBy(node, r) || n.peerReports.via[node].connection != n.sessions.connection(node))
	})
}

// requireSupport fails if a data node of the volume answers, and lacks the feature. A node that is
// down does not block it: that node catches up once it is upgraded.
func (n *Node) requireSupport(ctx context.Context, id volume.ID, f feature) error {
	s := n.cluster.State()
	v := s.VolumeByID(id)
	switch {
	case v == nil:
		return ErrNoVolume
	case n.allSupport(id, f):
		return nil
	}
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	for _, node := range s.DataNodes(slices.Concat(v.Replicas, v.Leaving)) {
		if r, answers := reports[node]; answers && !f.shownBy(node, r) {
			return f.missingOn(n.cluster.NodeName(node))
		}
	}
	return nil
}

// requireEverywhere fails unless every member answers and supports the feature. A member that is
// down blocks it, because it would stop at a command of the cluster's log that it does not know.
func (n *Node) requireEverywhere(ctx context.Context, f feature) error {
	reports := n.gatherReports(ctx, gatherWait, gatherWait)
	for _, m := range n.cluster.State().Nodes {
		switch r, answers := reports[m.ID]; {
		case m.ID == n.id || m.Lost != 0:
		case !answers:
			return fmt.Errorf("node %s does not answer, and may run a version without %s: start it, or remove it (trinas node remove %[1]s)",
				m.Name, features[f].name)
		case !f.shownBy(m.ID, r):
			return f.missingOn(m.Name)
		}
	}
	return nil
}

// connectedWithout returns the connected nodes that lack a feature, or have no report in reports.
// A node that is down does not block the feature.
func (n *Node) connectedWithout(f feature, reports map[uint64]status.Report) (ids []uint64) {
	for id := range n.peers() {
		if n.net.Connected(id) && !f.shownBy(id, reports[id]) {
			ids = append(ids, id)
		}
	}
	return ids
}

// missingOn is the error for a node that lacks the feature.
func (f feature) missingOn(node string) error {
	return fmt.Errorf("node %s is of an older version, which knows no %s: upgrade it first", node, features[f].name)
}
