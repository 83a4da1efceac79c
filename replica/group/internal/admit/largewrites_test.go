package admit

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"trinas/test/need"
)

// Goal: as many large proposals are in flight as the link carries in the target time, and at least two.
// Small ones pass them. Method: each takes as long as everything that is in flight with it.
func TestQueue_Large(t *testing.T) {
	need.LongRun(t)
	synctest.Test(t, func(t *testing.T) {
		const size = 256 << 10
		disk := time.Duration(0)
		q := NewQueue(32<<20, func() time.Duration { return 5*time.Millisecond + 2*disk })
		perSecond := 0
		var mu sync.Mutex  // guards below
		var busy time.Time // the link has something to carry until then
		run := func() {
			ticket := write(q, 1, size)
			mu.Lock()
			if busy.Before(time.Now()) {
				busy = time.Now()
			}
			busy = busy.Add(size * time.Second / time.Duration(perSecond))
			wait := time.Until(busy) + 2*disk
			mu.Unlock()
			time.Sleep(wait)
			q.Done(ticket, true)
		}
		for _, c := range []struct {
			what        string
			perSecond   int
			disk        time.Duration
			least, most int // in flight
		}{
			{"10 Gbit/s", 1250e6, 0, 20, 30},
			{"1 Gbit/s", 125e6, 0, 2, 4},
			{"100 Mbit/s", 12e6, 0, 2, 3},
			{"1 Gbit/s and a disk that takes 20 ms", 125e6, 20 * time.Millisecond, 20, 30},
			{"10 Gbit/s again", 1250e6, 0, 20, 30},
		} {
			perSecond, disk = c.perSecond, c.disk
			end := time.Now().Add(5 * time.Second)
			var running sync.WaitGroup
			for range 200 {
				running.Go(func() {
					for time.Now().Before(end) {
						run()
					}
				})
			}
			time.Sleep(4 * time.Second)
			q.mu.Lock()
			number := q.large.number
			q.mu.Unlock()
			if number < c.least || number > c.most {
				t.Errorf("%s: %d are in flight, want %d to %d", c.what, number, c.least, c.most)
			}
			began := time.Now()
			q.Done(write(q, 1, 4096), false)
			if waited := time.Since(began); waited != 0 {
				t.Errorf("%s: a small proposal waited for %v", c.what, waited)
			}
			running.Wait()
		}
		if l := &q.large; l.number != 0 || l.bytes != 0 || q.bytes != 0 {
			t.Errorf("when all is done %d large ones of %d bytes and %d bytes in all are in flight", l.number, l.bytes, q.bytes)
		}
	})
}
