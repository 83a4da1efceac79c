package object

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// blockSet holds a value for a few blocks of a volume's objects. It is almost always empty, and then
// costs a read or a write one atomic load. Offsets are bytes.
type blockSet[V any] struct {
	count atomic.Int64

	mu      sync.Mutex // guards below
	objects map[ID]map[uint64]V
}

func (s *blockSet[V]) len() int { return int(s.count.Load()) }

func (s *blockSet[V]) get(id ID, off uint64) (value V, has bool) {
	if s.len() == 0 {
		return value, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	value, has = s.objects[id][off/disk.BlockBytes]
	return value, has
}

// update replaces a block's value with the result of change, or removes it if keep is false.
func (s *blockSet[V]) update(id ID, off uint64, change func(value V, has bool) (_ V, keep bool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	block := off / disk.BlockBytes
	value, has := s.objects[id][block]
	value, keep := change(value, has)
	switch {
	case keep && !has:
		if s.objects == nil {
			s.objects = map[ID]map[uint64]V{}
		}
		if s.objects[id] == nil {
			s.objects[id] = map[uint64]V{}
		}
		s.count.Add(1)
		fallthrough
	case keep:
		s.objects[id][block] = value
	case has:
		s.count.Add(-1)
		if delete(s.objects[id], block); len(s.objects[id]) == 0 {
			delete(s.objects, id)
		}
	}
}

func (s *blockSet[V]) put(id ID, off uint64, value V) {
	s.update(id, off, func(V, bool) (V, bool) { return value, true })
}

func (s *blockSet[V]) remove(id ID, off uint64) {
	s.update(id, off, func(value V, _ bool) (V, bool) { return value, false })
}

// within returns the offsets of the set's blocks that lie wholly in bytes [off, end), ascending.
func (s *blockSet[V]) within(id ID, off, end uint64) (found []uint64) {
	if s.len() == 0 {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	blocks, first, stop := s.objects[id], extent.BlocksOf(off), end/disk.BlockBytes
	if stop <= first+uint64(len(blocks)) {
		for block := first; block < stop; block++ {
			if _, has := blocks[block]; has {
				found = append(found, block*disk.BlockBytes)
			}
		}
		return found
	}
	for block := range blocks {
		if first <= block && block < stop {
			found = append(found, block*disk.BlockBytes)
		}
	}
	slices.Sort(found)
	return found
}

// each calls do for every block, ascending. do must not use the set.
func (s *blockSet[V]) each(do func(id ID, off uint64, value V)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range slices.Sorted(maps.Keys(s.objects)) {
		for _, block := range slices.Sorted(maps.Keys(s.objects[id])) {
			do(id, block*disk.BlockBytes, s.objects[id][block])
		}
	}
}

func (s *blockSet[V]) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.objects = nil
	s.count.Store(0)
}
