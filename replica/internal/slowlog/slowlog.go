// Package slowlog detects that the disk of a node's log is slow.
//
// A node whose log disk is slow must not lead, because every write to its volumes would wait for
// that disk. As a follower it delays no writes.
//
// The log counts as slow when slowSyncs log writes within slowWindow have each taken Threshold or
// longer. The node then transfers its leaderships to members whose log is not slow, and leaves
// campaigning to the others. It recovers after slowQuiet without a slow write. It refuses new guests
// only if its writes are still slow after slowLasting: a consumer SSD stalls now and then, above all
// at a boot, and a guest that Proxmox fails to start then stays off.
//
// A hung write counts once for each Threshold that it lasts, so that detection need not wait for it
// to finish. If the log is idle and a write to an object hangs, the log is probed with a write
// (group.Group.ProbeApply). Time during which the whole process was frozen (SIGSTOP, a suspended
// host) is not attributed to the disk.
//
// The package must never read a clock itself. Floor 3.
package slowlog

import (
	"sync"
	"time"

	"trinas/replica/internal/diskhealth"
)

// Threshold is the duration from which a write counts as slow.
const Threshold = diskhealth.SlowRequest

const (
	slowSyncs   = 3
	slowWindow  = 10 * time.Second
	slowQuiet   = 30 * time.Second
	slowLasting = 30 * time.Second
	// saturatedThreshold replaces Threshold while the CPUs are saturated. A write waits for a CPU several times.
	saturatedThreshold = 2 * time.Second
)

// Detector detects that a node's log is slow.
type Detector struct {
	Every time.Duration // approximate interval between calls of Check

	mu       sync.Mutex
	noticed  time.Duration   // time of the last call of Check or Synced; 0: never
	frozen   time.Duration   // how long the process was frozen during the write in flight
	inflight int             // how often the write in flight has been counted
	late     []time.Duration // when the last slowSyncs slow writes were noticed
	slow     bool
	since    time.Duration // when slow became true

	saturated bool
}

// AllowForCPUs sets whether the CPUs are saturated.
func (s *Detector) AllowForCPUs(saturated bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.saturated = saturated
}

// Synced records the duration of a completed write.
func (s *Detector) Synced(took, now time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wake(now)
	s.count(took, now)
	s.inflight, s.frozen = 0, 0
}

// wake records that the process is running, and accounts for any time that it was frozen. The
// caller must hold mu.
func (s *Detector) wake(now time.Duration) {
	if still := now - s.noticed; s.noticed != 0 && still > 3*s.Every {
		s.frozen += still - s.Every
	}
	s.noticed = now
}

// count records one slow write for each Threshold in taken that has not been counted yet. The caller
// must hold mu.
func (s *Detector) count(taken, now time.Duration) {
	threshold := Threshold
	if s.saturated {
		threshold = saturatedThreshold
	}
	for times := int((taken - s.frozen) / threshold); s.inflight < times; s.inflight++ {
		s.late = append(s.late, now)
	}
	if extra := len(s.late) - slowSyncs; extra > 0 {
		s.late = append(s.late[:0], s.late[extra:]...)
	}
}

// Check decides whether the log is slow, and reports whether that has changed. taken is the duration
// so far of the write in flight, or 0 if there is none.
func (s *Detector) Check(taken, now time.Duration) (slow, changed bool) {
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
	if s.slow && !was {
		s.since = now
	}
	return s.slow, s.slow != was
}

// IsSlow returns the result of the last Check.
func (s *Detector) IsSlow() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slow
}

// Lasts reports whether the log is slow, and has had a slow write slowLasting or more after it became so.
func (s *Detector) Lasts() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slow && s.late[len(s.late)-1]-s.since >= slowLasting
}
