package object

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"sync"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/overflow"
)

// An object that was removed or cut short reads as zeros once a write has created or extended it
// again. Its checksums reveal that, unless they are gone too. So a loss is recorded before anything
// can hide it, as an empty file:
//
//	lost/<object, 16 hex>-<first block>
//
// From that block on, the object is suspect: a block without a checksum is served only after
// another replica has confirmed it. The record also tells the node that the object needs a repair.
//
// Replay finds objects short or missing too, because a later entry has truncated or removed them.
// That entry removes the record again.
const (
	LostDir  = "lost"
	lostName = "%016x-%d"
)

// LostPath returns the record of an object that is suspect from the block first on.
func LostPath(id ID, first uint64) string {
	return fmt.Sprintf(LostDir+"/"+lostName, uint64(id), first)
}

// losses are the suspect objects of a volume.
type losses struct {
	fs   disk.FS
	gate chan struct{} // holds one element while the records are changed, I/O and all

	mu      sync.Mutex // guards below; not held across I/O
	objects map[ID]loss
}

type loss struct {
	first uint64 // block
	saved bool   // false while the disk has no space for the record
}

func openLosses(fsys disk.FS) (*losses, error) {
	l := &losses{fs: fsys, gate: make(chan struct{}, 1), objects: map[ID]loss{}}
	err := l.eachRecord(func(_ string, id ID, first uint64) error {
		if known, is := l.objects[id]; !is || first < known.first {
			l.objects[id] = loss{first, true}
		}
		return nil
	})
	return l, err
}

func (l *losses) eachRecord(do func(path string, id ID, first uint64) error) error {
	names, err := l.fs.List(LostDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		var id ID
		var first uint64
		if _, other := fmt.Sscanf(name, lostName, &id, &first); other == nil && err == nil {
			err = do(LostDir+"/"+name, id, first)
		}
	}
	return err
}

func (l *losses) find(id ID) (found loss, is bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	found, is = l.objects[id]
	return found, is
}

// suspects reports whether the block at byte off of an object may have been lost.
func (l *losses) suspects(id ID, off int64) bool {
	found, is := l.find(id)
	return is && uint64(off)/disk.BlockBytes >= found.first
}

// record makes an object suspect from a block on, and returns once that is durable. On a full disk
// it is left to the next checkpoint.
func (l *losses) record(id ID, first uint64) error {
	l.gate <- struct{}{}
	defer func() { <-l.gate }()
	if known, is := l.find(id); is && known.first <= first {
		return nil
	}
	if err := l.save(id, first); !disk.IsNoSpace(err) {
		return err
	}
	return nil
}

// save is called with the gate held.
func (l *losses) save(id ID, first uint64) error {
	file, err := overflow.CreateFile(l.fs, LostPath(id, first))
	if err == nil {
		err = errors.Join(file.Close(), l.fs.SyncDir(LostDir), l.fs.SyncDir("."))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.objects[id] = loss{first, err == nil}
	return err
}

// saveAll writes the records that a full disk did not take.
func (l *losses) saveAll() error {
	l.gate <- struct{}{}
	defer func() { <-l.gate }()
	for id, found := range l.all() {
		if found.saved {
			continue
		}
		if err := l.save(id, found.first); err != nil {
			return err
		}
	}
	return nil
}

func (l *losses) all() map[ID]loss {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.objects)
}

// forget durably removes an object's record if it concerns only blocks from first on.
func (l *losses) forget(id ID, first uint64) error {
	if known, is := l.find(id); !is || known.first < first {
		return nil
	}
	l.gate <- struct{}{}
	defer func() { <-l.gate }()
	if known, _ := l.find(id); known.first < first {
		return nil // more was lost meanwhile
	}
	l.mu.Lock()
	delete(l.objects, id)
	l.mu.Unlock()
	return l.eachRecord(func(path string, other ID, _ uint64) error {
		if other != id {
			return nil
		}
		return errors.Join(l.fs.Remove(path), l.fs.SyncDir(LostDir))
	})
}

// beforeGrowth is called before a change makes the object at least end bytes long. It records a
// loss if the object ends before blocks that the table has there.
func (f *File) beforeGrowth(end int64) error {
	if end <= f.leastBytes {
		return nil
	}
	if f.of.holdsData(f.id, uint64(f.leastBytes), uint64(end)) {
		size, err := f.Size()
		if err == nil && f.of.holdsData(f.id, uint64(size), uint64(end)) {
			err = f.of.lost.record(f.id, extent.BlocksOf(uint64(size)))
		}
		if err != nil {
			return err
		}
	}
	f.leastBytes = end
	return nil
}

// NoteLoss records a loss if an object is missing, or ends before blocks that the table has. The caller
// must keep changes out.
func (s *Store) NoteLoss(id ID) error {
	size := int64(0)
	o, err := s.Acquire(id, false)
	if err == nil {
		size, err = o.File.Size()
		s.Release(o)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if !s.sums.holdsData(id, uint64(size), extent.MaxObjectBytes) {
		return nil
	}
	return s.RecordLoss(id, extent.BlocksOf(uint64(size)))
}

// RecordLoss makes an object suspect from a block on.
func (s *Store) RecordLoss(id ID, first uint64) error { return s.sums.lost.record(id, first) }

// Suspects reports whether the block at byte off of an object may have been lost.
func (s *Store) Suspects(id ID, off int64) bool { return s.sums.lost.suspects(id, off) }

// SuspectOffsets returns the byte from which each suspect object is suspect.
func (s *Store) SuspectOffsets() map[ID]uint64 {
	offsets := map[ID]uint64{}
	for id, found := range s.sums.lost.all() {
		offsets[id] = found.first * disk.BlockBytes
	}
	return offsets
}

// ForgetLoss durably removes an object's record if it concerns only bytes from off on.
func (s *Store) ForgetLoss(id ID, off uint64) error {
	return s.sums.lost.forget(id, off/disk.BlockBytes)
}

// EachLossRecord calls check with the path of each record that should exist, and a function that writes
// it again.
func (s *Store) EachLossRecord(check func(path string, rewrite func() error)) {
	l := s.sums.lost
	l.gate <- struct{}{}
	defer func() { <-l.gate }()
	for id, known := range l.all() {
		if known.saved { // otherwise the next checkpoint writes it
			check(LostPath(id, known.first), func() error { return l.save(id, known.first) })
		}
	}
}
