package peers

import (
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
)

// SessionTime is how long a node may be unreachable before it is fenced from an image that another
// node activates. It is shorter than any mechanism takes to restart a lost node's guests elsewhere
// (Proxmox HA takes at least a minute). It is longer than the restart of an agent during a live
// migration.
const SessionTime = 10 * time.Second

// sessions records when this node was last connected to each peer.
type sessions struct {
	mu   sync.Mutex
	seen map[uint64]time.Duration // by member, on the node's clock
	ups  map[uint64]uint64        // by node: the number of connections so far
}

// connected records that a node has opened a new connection to this one.
func (s *sessions) connected(node uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ups == nil {
		s.ups = map[uint64]uint64{}
	}
	s.ups[node]++
}

// connection returns a number that changes with each new connection from a node. After
// reconnecting, the node may run a different version.
func (s *sessions) connection(node uint64) uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ups[node]
}

// follow updates the set of members. The age of a new member counts from now.
func (s *sessions) follow(members []cluster.Member, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := make(map[uint64]time.Duration, len(members))
	for _, m := range members {
		seen[m.ID] = now
		if before, known := s.seen[m.ID]; known {
			seen[m.ID] = before
		}
	}
	s.seen = seen
}

// touch records the current time for every connected member.
func (s *sessions) touch(connected func(uint64) bool, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.seen {
		if connected(id) {
			s.seen[id] = now
		}
	}
}

// age returns the time since a member was last connected, or 0 for an unknown node.
func (s *sessions) age(node uint64, now time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen, known := s.seen[node]
	if !known {
		return 0
	}
	return now - seen
}

// members returns the IDs of the other members in ascending order.
func (s *sessions) members() []uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(maps.Keys(s.seen))
}

// NoteConnection records that a node has opened a new connection to this one.
func (t *Table) NoteConnection(node uint64) { t.sessions.connected(node) }

// Connection returns a number that changes whenever a node reconnects. It may then run another version.
func (t *Table) Connection(node uint64) uint64 { return t.sessions.connection(node) }

// NoteConnected records which members are connected now. Call it several times a second.
func (t *Table) NoteConnected() { t.sessions.touch(t.Net.Connected, t.Clock()) }

// Absence returns the time since a member was last connected, or 0 for an unknown node.
func (t *Table) Absence(node uint64) time.Duration { return t.sessions.age(node, t.Clock()) }
