package admit

import "time"

// scheduleSlack is how far a schedule may fall behind the clock. Timers are coarser than the delays of
// a fast disk.
const scheduleSlack = 2 * time.Millisecond

// schedule spaces out the operations of a queue. It is guarded by Queue.mu.
type schedule struct {
	next   time.Time // when the next operation may start; zero: at once
	timer  *time.Timer
	waited bool // see TakeWaited
}

// holdsBack reports whether an operation has to wait, and notes that.
func (s *schedule) holdsBack(now time.Time) bool {
	waits := s.next.After(now)
	s.waited = s.waited || waits
	return waits
}

// TakeWaited reports whether an operation has waited for a reason since the previous call. That is Disk or Replica.
func (q *Queue) TakeWaited(reason Reason) (waited bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := &q.pace.schedule
	if reason == Replica {
		s = &q.large.schedule
	}
	waited, s.waited = s.waited, s.waited && s.next.After(time.Now())
	return waited
}

// delay postpones the next operation, after one has started.
func (s *schedule) delay(q *Queue, by time.Duration, now time.Time) {
	if earliest := now.Add(-scheduleSlack); s.next.Before(earliest) {
		s.next = earliest
	}
	if s.next = s.next.Add(by); !s.next.After(now) {
		return
	}
	if s.timer == nil {
		s.timer = time.AfterFunc(s.next.Sub(now), q.admitScheduled)
	} else {
		s.timer.Reset(s.next.Sub(now))
	}
}

// lift ends the current delay.
func (s *schedule) lift(q *Queue) {
	if !s.next.IsZero() {
		s.next = time.Time{}
		q.admitWaiters(time.Now())
	}
}

func (q *Queue) admitScheduled() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.admitWaiters(time.Now())
}
