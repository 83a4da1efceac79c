package sim

import (
	"strings"
	"sync"

	"trinas/replica"
	"trinas/replica/volume"
)

// How often replicas are compared while they run: at indexes that all compare at.
const (
	compareEvery = 4  // entries: the table
	bytesEvery   = 32 // entries: files' bytes as well
)

// states are what replicas held at the same index. Their objects may be newer than their table for a while: after
// a restart, which applies again what was applied before, and after a resync, which is also how a new replica
// begins. Files' bytes are compared from where that is over.
type states struct {
	h      *history
	rotten bool // files' bytes are damaged at times, and not compared

	mu    sync.Mutex
	seen  map[stateKey]state
	top   uint64            // the highest index applied anywhere
	last  map[uint64]uint64 // by node: the index applied last
	solid map[uint64]uint64 // by node: objects are as old as the table above this index
}

type stateKey struct {
	index   uint64
	objects bool
}

type state struct {
	sum  [32]byte
	node uint64
}

func newStates(h *history) *states {
	return &states{h: h, seen: map[stateKey]state{}, last: map[uint64]uint64{}, solid: map[uint64]uint64{}}
}

// watch has all nodes of a cluster tell; it is for New.
func (s *states) watch() func(*replica.Options) {
	node := uint64(0)
	return func(o *replica.Options) {
		node++
		self := node
		o.Applied = func(_ volume.ID, index uint64, _ volume.Kind, digest func(bool) ([32]byte, error)) {
			s.applied(self, index, digest)
		}
	}
}

func (s *states) applied(node, index uint64, digest func(bool) ([32]byte, error)) {
	s.mu.Lock()
	if index != s.last[node]+1 { // it began, now or again, or a configuration change was between
		s.solid[node] = max(s.solid[node], s.top+1)
	}
	s.last[node], s.top = index, max(s.top, index)
	objects := !s.rotten && index > s.solid[node] && index%bytesEvery == 0
	s.mu.Unlock()
	if index%compareEvery != 0 {
		return
	}
	s.compare(node, stateKey{index, false}, digest)
	if objects {
		s.compare(node, stateKey{index, true}, digest)
	}
}

func (s *states) compare(node uint64, k stateKey, digest func(bool) ([32]byte, error)) {
	sum, err := digest(k.objects)
	if err != nil {
		if strings.Contains(err.Error(), "bytes are missing") {
			s.h.fault("node %d at %d: %v", node, k.index, err)
		}
		return // its disk is in trouble, or has damaged something
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch first, known := s.seen[k]; {
	case !known:
		s.seen[k] = state{sum, node}
	case first.sum != sum:
		s.h.fault("nodes %d and %d hold not the same at index %d (bytes of files: %t)", first.node, node, k.index, k.objects)
	}
}

// forget drops what replicas have held so far.
func (s *states) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.seen)
}
