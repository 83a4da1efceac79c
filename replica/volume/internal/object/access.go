package object

import (
	"errors"
	"io"
	"io/fs"
	"strconv"

	"trinas/replica/volume/internal/extent"
)

// This file reads, changes, removes and lists objects by their IDs.

// ReadAt fills p from an object, with zeros beyond its end. got counts the bytes before the end,
// and missing means that there is no object. If check is set, the bytes outside holes are compared
// with their checksums. A BadBlock counts only if the object was not changed meanwhile.
func (s *Store) ReadAt(id ID, p []byte, off int64, check bool, holes []extent.Run) (got int, missing bool, err error) {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		clear(p)
		return 0, true, nil
	}
	if err != nil {
		return 0, false, err
	}
	defer s.Release(o)
	got, err = o.File.ReadAt(p, off)
	if err != nil && !errors.Is(err, io.EOF) {
		return got, false, err
	}
	clear(p[got:])
	if !check {
		return got, false, nil
	}
	return got, false, o.File.check(p, off, holes)
}

// Truncate shortens an object, if it exists. freed is the number of blocks that this frees.
func (s *Store) Truncate(id ID, size, freed uint64) error {
	o, err := s.Acquire(id, false)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // replay: a later entry has removed it already
	}
	if err != nil {
		return err
	}
	defer s.Release(o)
	if err := s.truncateSoon(o.File, size, freed); err != nil {
		return err
	}
	s.Wrote(o, size, 0)
	return s.Settle()
}

// Remove removes an object, if it exists.
func (s *Store) Remove(id ID) (err error) {
	held := s.holdLarge(id)
	defer func() { s.freeSoon(held, err == nil) }()
	s.Drop(id)
	if err := s.sums.remove(id); err != nil {
		return err
	}
	if err := s.fs.Remove(Path(id)); err != nil {
		if errors.Is(err, fs.ErrNotExist) {
			return nil // replay
		}
		return err
	}
	s.dirChanged(id)
	return nil
}

// Change calls do to change bytes [off, off+n) of an object, and marks it as dirty. Unless create
// is set, it does nothing for a missing object.
func (s *Store) Change(id ID, off, n uint64, create bool, do func(*File) error) error {
	o, err := s.Acquire(id, create)
	if errors.Is(err, fs.ErrNotExist) && !create {
		return nil
	}
	if err != nil {
		return err
	}
	err = do(o.File)
	s.Wrote(o, off, n)
	s.Release(o)
	if err != nil {
		return err
	}
	return s.Settle()
}

// List returns the objects that are on the disk.
func (s *Store) List() (ids []ID, err error) {
	dirs, err := s.fs.List(TopDir)
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		names, err := s.fs.List(TopDir + "/" + dir)
		if err != nil {
			return nil, err
		}
		for _, name := range names {
			if id, err := strconv.ParseUint(name, 16, 64); err == nil { // other names are not objects
				ids = append(ids, ID(id))
			}
		}
	}
	return ids, nil
}
