package replica

import (
	"sync"
	"time"

	"trinas/replica/internal/datadir"
)

// A node whose log disk is slow must not lead, because every write to its volumes would wait for
// that disk. As a follower it delays no writes.
//
// The log counts as slow when slowSyncs log writes within slowWindow have each taken slowSync or
// longer. The node then transfers its leaderships to members whose log is not slow, and leaves
// campaigning to the others. It recovers after slowQuiet without a slow write.
//
// A hung write counts once for each slowSync that it lasts, so that detection need not wait for it
// to finish. If the log is idle and a write to an object hangs, the log is probed with a write
// (group.Group.ProbeApply). Time during which the whole process was frozen (SIGSTOP, a suspended
// host) is not attributed to the disk.
const (
	slowSync   = 250 * time.Millisecond
	slowSyncs  = 3
	slowWindow = 10 * time.Second
	slowQuiet  = 30 * time.Second
)

// slowLog detects that a node's log is slow.
type slowLog struct {
	every time.Duration // approximate interval between calls of look

	mu       sync.Mutex
	noticed  time.Duration   // time of the last call of look or synced; 0: never
	frozen   time.Duration   // how long the process was frozen during the write in flight
	inflight int             // how often the write in flight has been counted
	late     []time.Duration // when the last slowSyncs slow writes were noticed
	slow     bool
}

// synced records the duration of a completed write.
func (s *slowLog) synced(took, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake(now)
	s.count(took, now)
	s.inflight, s.frozen = 0, 0
}

// wake records that the process is running, and accounts for any time that it was frozen. The
// caller must hold mu.
func (s *slowLog) wake(now time.Duration) {
	if still := now - s.noticed; s.noticed != 0 && still > 3*s.every {
		s.frozen += still - s.every
	}
	s.noticed = now
}

// count records one slow write for each slowSync in taken that has not been counted yet. The caller
// must hold mu.
func (s *slowLog) count(taken, now time.Duration) {
	for times := int((taken - s.frozen) / slowSync); s.inflight < times; s.inflight++ {
		s.late = append(s.late, now)
	}
	if extra := len(s.late) - slowSyncs; extra > 0 {
		s.late = append(s.late[:0], s.late[extra:]...)
	}
}

// look decides whether the log is slow, and reports whether that has changed. taken is the duration
// so far of the write in flight, or 0 if there is none.
func (s *slowLog) look(taken, now time.Duration) (slow, changed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake(now)
	if taken == 0 {
		s.frozen = 0
	}
	s.count(taken, now)
	was := s.slow
	switch {
	case len(s.late) == slowSyncs && now-s.late[0] < slowWindow:
		s.slow = true
	case len(s.late) == 0 || now-s.late[len(s.late)-1] >= slowQuiet:
		s.slow = false
	}
	return s.slow, s.slow != was
}

// isSlow returns the result of the last look.
func (s *slowLog) isSlow() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slow
}

// watchLog checks the speed of the log, and transfers this node's leaderships while it is slow.
func (n *Node) watchLog() {
	now := n.opt.Clock()
	for _, g := range n.groupList() {
		g.ProbeApply(now)
	}
	slow, changed := n.speed.look(n.wal.InFlight(), now)
	switch {
	case changed && slow:
		n.log.Warn("the log's disk is slow: this node hands over its primaries and takes no new ones; "+
			"check the disk that holds the data directory", "event", "log-slow",
			"path", n.opt.Disk.Path(datadir.LogDir), "slower_than", slowSync)
	case changed:
		n.log.Info("the log's disk is fast again", "event", "log-fast", "path", n.opt.Disk.Path(datadir.LogDir))
	}
	if !slow {
		return
	}
	for _, g := range n.groupList() {
		g.Yield(g.Fast)
	}
}
