package object

import (
	"io"
	"sync/atomic"
)

// Limit bounds the open objects of all volumes of a node, because each takes up to three of the
// process's descriptors. Beyond the limit, opening or changing an object closes others of the same
// volume. Each volume may still keep one dirty object, and those in use.
type Limit struct {
	most int64
	now  atomic.Int64
}

// NewLimit returns a limit of most objects.
func NewLimit(most int64) *Limit { return &Limit{most: most} }

func (o *Limit) tooMany() bool { return o.now.Load() > o.most }

// Crowded reports whether half of the limit is used. Idle volumes should then call CloseClean.
func (o *Limit) Crowded() bool { return o.now.Load() > o.most/2 }

// CloseClean closes all objects that are clean and unused.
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

// CloseIdle closes all unused objects, and syncs the dirty ones first.
func (s *Store) CloseIdle() {
	s.CloseClean()
	select {
	case s.earlySync <- struct{}{}:
	default:
		return // another goroutine is syncing
	}
	defer func() { <-s.earlySync }()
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

// closeSynced syncs an acquired object. Unless it is used meanwhile, the caller's Release then
// closes it.
func (s *Store) closeSynced(o *Handle) {
	s.mu.Lock()
	wrote := o.wrote
	s.mu.Unlock()
	err := s.syncEarly(o)
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && !o.gone && o.refs == 1 && o.wrote == wrote { // a writer calls Wrote before Release
		s.forget(o)
	}
}

// Count returns the number of open objects.
func (o *Limit) Count() int64 { return o.now.Load() }
