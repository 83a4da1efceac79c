package object

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"trinas/replica/volume/internal/overflow"
)

// Limit counts the objects that the volumes of a node have open. Each takes up to three descriptors, of which a process has
// a limited number, whatever the number of its volumes is. Where there are too many, whoever opens or changes one closes others of
// its volume, and each volume may still have one that is dirty, and those in use.
type Limit struct {
	most int64
	now  atomic.Int64
}

// NewLimit bounds them to most.
func NewLimit(most int64) *Limit { return &Limit{most: most} }

func (o *Limit) tooMany() bool { return o.now.Load() > o.most }

// Crowded reports whether there are half as many as may be: time to close those of volumes at rest (CloseClean).
func (o *Limit) Crowded() bool { return o.now.Load() > o.most/2 }

func (s *Store) CloseClean() {
	s.mu.Lock()
	var idle []io.Closer
	for e := s.clean.Back(); e != nil; {
		o, next := e.Value.(*Handle), e.Prev()
		if o.refs == 0 {
			idle = append(idle, s.forget(o))
		}
		e = next
	}
	s.mu.Unlock()
	closeAll(idle)
}

func (s *Store) CloseIdle() {
	if !s.closer.TryLock() {
		return // somebody is at it
	}
	defer s.closer.Unlock()
	s.CloseClean()
	var idle []*Handle
	s.mu.Lock()
	for e := s.dirty.Back(); e != nil; e = e.Prev() {
		if o := e.Value.(*Handle); o.refs == 0 {
			o.refs++
			idle = append(idle, o)
		}
	}
	s.mu.Unlock()
	for _, o := range idle {
		s.closeSynced(o)
		s.Release(o)
	}
}

// idleFailure is the error of a CloseIdle's sync, once none is under way that has begun before: the kernel tells each error once.
func (s *Store) idleFailure() error {
	s.closer.Lock()
	defer s.closer.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

// closeSynced has the caller, who uses the object, be the last to do so, unless it is written to meanwhile.
func (s *Store) closeSynced(o *Handle) {
	s.mu.Lock()
	wrote := o.wrote
	s.mu.Unlock()
	err := o.File.Sync()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case errors.Is(err, overflow.ErrPending): // it stays open
	case err != nil && s.failure == nil:
		s.failure = fmt.Errorf("sync object %s: %w", s.fs.Path(Path(o.id)), err)
	case err == nil && !o.gone && o.refs == 1 && o.wrote == wrote: // who writes notes it before the release
		s.forget(o)
	}
}

// Count returns the number of open objects.
func (o *Limit) Count() int64 { return o.now.Load() }
