package admit

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/internal/backlog"
)

// Goal: a burst of scattered writes is slowed down before the next report arrives. Writes that cause no
// seeks are not.
func TestPace_BetweenReports(t *testing.T) {
	for stride, paced := range map[uint64]bool{1 << 20: true, 4096: false, 0: false} {
		synctest.Test(t, func(t *testing.T) {
			q, began := newTestQueue(), time.Now()
			q.SetBacklog(backlog.Report{PerSeek: backlog.HardDisk})
			for n := range uint64(1000) {
				r := writeOf(1, 4096)
				r.Writes, r.Offset, r.End = 1, n*stride, n*stride+4096
				ticket, _ := q.Enter(t.Context(), r, nil)
				q.Done(ticket, true)
			}
			if took := time.Since(began); paced && took < 4*time.Second || !paced && took > 0 {
				t.Errorf("writes at a distance of %d bytes took %v", stride, took)
			}
		})
	}
}

// Goal: paced writes show their reason, hold up no other operation, and all start when the backlog ends.
func TestPace_Waits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := newTestQueue(), time.Now()
		q.SetBacklog(backlog.Report{Backlog: time.Minute, PerSeek: time.Second})
		for range 10 {
			go func() { _, _ = q.Enter(t.Context(), Request{Image: 1, Bytes: 4096, MergeBytes: 4096, Writes: 1}, nil) }()
		}
		synctest.Wait()
		if waits := q.Waits(); len(waits) != 1 || waits[0].Reason != Disk || waits[0].Requests != 9 {
			t.Errorf("waiting: %+v", waits)
		}
		_, _ = q.Enter(t.Context(), Request{Image: 1, Bytes: 100}, nil)
		if q.SetBacklog(backlog.Report{}); q.InFlight() != 11 || time.Since(began) > 0 {
			t.Errorf("%d operations are in flight after %v", q.InFlight(), time.Since(began))
		}
	})
}
