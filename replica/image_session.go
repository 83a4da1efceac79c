package replica

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// sessionTime is how long a node may be unreachable before it is fenced from an image that another
// node activates. It is shorter than any mechanism takes to restart a lost node's guests elsewhere
// (Proxmox HA takes at least a minute). It is longer than the restart of an agent during a live
// migration.
const sessionTime = 10 * time.Second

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
func (s *sessions) follow(peers map[uint64]string, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	seen := make(map[uint64]time.Duration, len(peers))
	for id := range peers {
		seen[id] = now
		if before, known := s.seen[id]; known {
			seen[id] = before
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
