package replica

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/volume"
)

// A node stops at an operation that it does not know. This file tells what those know who keep a volume.

// allSupport reports whether all who keep a volume, or are about to, know operations of that version.
func (n *Node) allSupport(id volume.ID, version int) bool {
	return n.allTell(id, func(r *report) bool { return r.Ops >= version })
}

// allKnowGrants reports whether all of them know grants (group/readlease.go): each may be the next primary.
func (n *Node) allKnowGrants(id volume.ID) bool {
	return n.allTell(id, func(r *report) bool { return r.Grants })
}

// allTell reports whether all others who keep a volume, or are about to, have told something of themselves. Each
// has said so by its last connection: after another one it may run an older version.
func (n *Node) allTell(id volume.ID, what func(r *report) bool) bool {
	s := n.cluster.State()
	v := s.VolumeByID(id)
	if v == nil {
		return false
	}
	n.peerReports.mu.Lock()
	defer n.peerReports.mu.Unlock()
	return !slices.ContainsFunc(s.DataNodes(slices.Concat(v.Replicas, v.Leaving)), func(node uint64) bool {
		r := n.peerReports.by[node]
		return node != n.id && (!what(&r) || r.connection != n.sessions.connection(node))
	})
}

// requireSupport refuses while a node that keeps the volume is connected and does not know operations of that version, which came with what. One
// that is off does not count: it catches up once it is upgraded.
func (n *Node) requireSupport(ctx context.Context, id volume.ID, version int, what string) error {
	s := n.cluster.State()
	v := s.VolumeByID(id)
	switch {
	case v == nil:
		return ErrNoVolume
	case n.allSupport(id, version):
		return nil
	}
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	for _, node := range s.DataNodes(slices.Concat(v.Replicas, v.Leaving)) {
		if r, answers := reports[node]; answers && r.Ops < version {
			return fmt.Errorf("node %s is of an older version, which knows no %s: upgrade it first", n.nameOf(node), what)
		}
	}
	return nil
}
