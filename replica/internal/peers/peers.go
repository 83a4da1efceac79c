// Package peers tracks the other nodes: who they are, since when they are unreachable, what they
// have reported, which features they support, and the state of the links to them.
//
// It must never wait for a node, except in the functions that take a context. Floor 3.
package peers

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Network is the part of the transport that a Table uses.
type Network interface {
	Connected(to uint64) bool
	Reached(by uint64) bool
	Tried(to uint64) bool
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
}

// Config holds what a Table needs from the node.
type Config struct {
	*env.Env
	Cluster *catalog.Catalog
	Net     Network
	// Joined lists the members as of this node's join. It is used until the cluster state arrives.
	Joined []cluster.Member
	// Gathered is called after each round of reports. It must not block.
	Gathered func()
}

// Table holds what this node knows about the others.
type Table struct {
	Config
	sessions  sessions
	contacts  contacts
	cache     reportCache
	witnesses atomic.Pointer[[]uint64] // the peers that are witnesses
	ownClock  ownClock
	limit     atomic.Pointer[opsLimit] // nil unless this node is prepared for a downgrade
}

// New returns a table that has no reports yet.
func New(c Config) *Table {
	return &Table{Config: c, cache: reportCache{by: map[uint64]status.Report{}, via: map[uint64]arrival{},
		when: map[uint64]time.Duration{}, silent: map[uint64]bool{}}}
}

// Follow brings the table in line with Members, and returns them. It must be called before a new
// member is connected, and by one goroutine at a time.
func (t *Table) Follow() []cluster.Member {
	members := t.Members()
	t.noteWitnesses(members)
	t.sessions.follow(members, t.Clock())
	return members
}

// IDs returns the IDs of Members.
func (t *Table) IDs() (ids []uint64) {
	for _, m := range t.Members() {
		ids = append(ids, m.ID)
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Members returns the other nodes in the cluster state, except lost ones. Until this node has
// received that state, it uses the member list from its join. It also includes nodes that joined
// later and are known only from peers' reports. One of those may be the leader, and only the leader
// would send this node the entries that it lacks.
func (t *Table) Members() []cluster.Member {
	s := t.Cluster.State()
	members := s.Nodes
	if len(members) == 0 {
		members = t.Joined
	}
	t.cache.mu.Lock()
	for _, r := range t.cache.by {
		for _, m := range r.Members {
			if s.IsAhead(m.ID) {
				members = append(slices.Clone(members), m)
			}
		}
	}
	t.cache.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(members), func(m cluster.Member) bool { return m.ID == t.Self || m.Lost != 0 })
}

// IsWitness reports whether a peer is a witness, or was one while it was a member. It takes no
// lock.
func (t *Table) IsWitness(id uint64) bool {
	known := t.witnesses.Load()
	return known != nil && slices.Contains(*known, id)
}

// noteWitnesses records which members are witnesses, before they are connected.
func (t *Table) noteWitnesses(members []cluster.Member) {
	var known []uint64
	if before := t.witnesses.Load(); before != nil {
		known = slices.Clone(*before)
	}
	for _, m := range members {
		if m.Witness && !slices.Contains(known, m.ID) {
			known = append(known, m.ID)
		}
	}
	t.witnesses.Store(&known)
}

// ConnectedWith reports whether messages pass in both directions between this node and another.
func (t *Table) ConnectedWith(node uint64) bool {
	return node == t.Self || t.Net.Connected(node) && t.Net.Reached(node)
}

// Misses lists the members that this node is not connected with.
func (t *Table) Misses(s *cluster.State) (nodes []uint64) {
	for _, m := range s.Nodes {
		if !t.ConnectedWith(m.ID) {
			nodes = append(nodes, m.ID)
		}
	}
	return nodes
}

// ReachedBy returns the names of the connected nodes that still reach node, according to reports
// received since this node lost contact with it.
func (t *Table) ReachedBy(s *cluster.State, node uint64) (names []string) {
	now := t.Clock()
	lost := now - t.Absence(node)
	if t.Net.Connected(node) { // in one direction only
		lost = now - ReportTTL
	}
	for _, m := range s.Nodes {
		t.cache.mu.Lock()
		r, when := t.cache.by[m.ID], t.cache.when[m.ID]
		t.cache.mu.Unlock()
		// The field Misses was introduced with witnesses, and lists only members. Members is not
		// retained from a witness's report.
		knows := Witnesses.ShownBy(m.ID, r) && (m.Witness || slices.ContainsFunc(r.Members, func(o cluster.Member) bool { return o.ID == node }))
		if m.ID != node && knows && !slices.Contains(r.Misses, node) && when >= max(lost, now-ReportTTL) && t.Net.Connected(m.ID) {
			names = append(names, m.Name)
		}
	}
	return names
}

// Health returns another member's health and the reason for it, as far as this node knows.
func (t *Table) Health(m *cluster.Member) (status.Health, string) {
	switch {
	case m.Pending != 0:
		return status.Unfit, "it has not finished joining"
	case !t.Net.Connected(m.ID):
		away := t.Absence(m.ID).Round(time.Second)
		return status.Unfit, fmt.Sprintf("not connected for %s", away)
	}
	switch r, age, ever := t.Latest(m.ID); {
	case !ever:
		return "", ""
	case age > ReportTTL:
		return status.Unfit, fmt.Sprintf("connected, but does not answer for %s", age.Round(time.Second))
	default:
		return r.Machine.Health, r.Machine.Reason
	}
}

// HasOtherReplica reports whether another node has a replica of a volume, with data.
func (t *Table) HasOtherReplica(id volume.ID) bool {
	s := t.Cluster.State()
	v := s.VolumeByID(id)
	return v != nil && slices.ContainsFunc(slices.Concat(v.Replicas, v.Leaving), func(node uint64) bool { return node != t.Self && !t.IsWitness(node) })
}
