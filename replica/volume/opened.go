package volume

import (
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"trinas/replica/volume/internal/overflow"
)

// OpenObjectLimit counts the objects that the volumes of a node have open. Each takes up to three descriptors, of which a process has
// a limited number, whatever the number of its volumes is. Where there are too many, whoever opens or changes one closes others of
// its volume, and each volume may still have one that is dirty, and those in use.
type OpenObjectLimit struct {
	most int64
	now  atomic.Int64
}

// NewOpened bounds them to most.
func NewOpened(most int64) *OpenObjectLimit { return &OpenObjectLimit{most: most} }

func (o *OpenObjectLimit) tooMany() bool { return o.now.Load() > o.most }

// Crowded reports whether there are half as many as may be: time to close those of volumes at rest (CloseClean).
func (o *OpenObjectLimit) Crowded() bool { return o.now.Load() > o.most/2 }

func (s *objects) closeClean() {
	s.mu.Lock()
	var idle []io.Closer
	for e := s.clean.Back(); e != nil; {
		o, next := e.Value.(*object), e.Prev()
		if o.refs == 0 {
			idle = append(idle, s.forget(o))
		}
		e = next
	}
	s.mu.Unlock()
	closeAll(idle)
}

func (s *objects) closeIdle() {
	if !s.closer.TryLock() {
		return // somebody is at it
	}
	defer s.closer.Unlock()
	s.closeClean()
	var idle []*object
	s.mu.Lock()
	for e := s.dirty.Back(); e != nil; e = e.Prev() {
		if o := e.Value.(*object); o.refs == 0 {
			o.refs++
			idle = append(idle, o)
		}
	}
	s.mu.Unlock()
	for _, o := range idle {
		s.closeSynced(o)
		s.release(o)
	}
}

// idleFailure is the error of a closeIdle's sync, once none is under way that has begun before: the kernel tells each error once.
func (s *objects) idleFailure() error {
	s.closer.Lock()
	defer s.closer.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure
}

// closeSynced has the caller, who uses the object, be the last to do so, unless it is written to meanwhile.
func (s *objects) closeSynced(o *object) {
	s.mu.Lock()
	wrote := o.wrote
	s.mu.Unlock()
	err := o.file.Sync()
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case errors.Is(err, overflow.ErrPending): // it stays open
	case err != nil && s.failure == nil:
		s.failure = fmt.Errorf("sync object %s: %w", s.fs.Path(objectPath(o.id)), err)
	case err == nil && !o.gone && o.refs == 1 && o.wrote == wrote: // who writes notes it before the release
		s.forget(o)
	}
}

// count returns the number of open objects.
func (o *OpenObjectLimit) count() int64 { return o.now.Load() }
