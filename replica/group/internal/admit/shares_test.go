package admit

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// fakeLog takes a fixed time for each write, and a serial one on top.
type fakeLog struct {
	queue         *Queue
	fixed, serial time.Duration
	turn          chan struct{}
}

func newFakeLog(fixed, serial time.Duration) *fakeLog {
	return &fakeLog{queue: newTestQueue(), fixed: fixed, serial: serial, turn: make(chan struct{}, 1)}
}

func (l *fakeLog) write(image volume.FileID, bytes int) {
	ticket := write(l.queue, image, bytes)
	l.turn <- struct{}{}
	time.Sleep(l.serial)
	<-l.turn
	time.Sleep(l.fixed)
	l.queue.Done(ticket, true)
}

// run has image 1 write at a depth of 128, and image 2 at depth 1 if quiet is set. It returns the
// former's writes, and the latter's last latency.
func (l *fakeLog) run(bytes int, quiet bool) (writes int64, latency time.Duration) {
	var done atomic.Int64
	var all sync.WaitGroup
	l.write(1, bytes)
	time.Sleep(companyTime)
	end := time.Now().Add(50 * (l.fixed + 128*l.serial))
	for range 128 {
		all.Go(func() {
			for time.Now().Before(end) {
				l.write(1, bytes)
				done.Add(1)
			}
		})
	}
	synctest.Wait() // the worst case: the quiet image's first write finds the whole queue in the log
	for quiet && time.Now().Before(end) {
		began := time.Now()
		l.write(2, bytes)
		latency = time.Since(began)
	}
	all.Wait()
	return done.Load(), latency
}

// Goal: a quiet image waits for a busy one's share, not for its whole queue. The busy one keeps its
// speed, also where that takes a deep queue.
func TestFairShares(t *testing.T) {
	for name, c := range map[string]struct {
		fixed, serial time.Duration
		bytes, behind int // the quiet image's write waits for at most so many others
	}{
		"small writes":   {100 * time.Microsecond, 50 * time.Microsecond, 4096, leastShare},
		"a slow network": {10 * time.Millisecond, 10 * time.Microsecond, 4096, 128},
		"large writes":   {100 * time.Microsecond, time.Millisecond, 1 << 20, largeLeast + 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newFakeLog(c.fixed, c.serial)
				alone, _ := l.run(c.bytes, false)
				beside, latency := l.run(c.bytes, true)
				if most := c.fixed + time.Duration(c.behind+1)*c.serial; latency > most {
					t.Errorf("the quiet image's write takes %s, want at most %s", latency, most)
				}
				if least := alone * int64(c.behind) / int64(c.behind+1) * 9 / 10; beside < least {
					t.Errorf("the busy image makes %d writes, and %d alone", beside, alone)
				}
				if len(l.queue.lines) != 0 {
					t.Errorf("%d lines are left", len(l.queue.lines))
				}
			})
		})
	}
}

// Goal: an image's writes start in the order of their arrival, and an image that is alone never waits.
func TestFairShares_Order(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue()
		var inFlight []Ticket
		for range 2 * leastShare {
			inFlight = append(inFlight, write(q, 1, 4096))
		}
		q.Done(write(q, 2, 4096), false)
		started := make(chan int, 3)
		for i := range cap(started) {
			go func() {
				write(q, 1, 4096)
				started <- i
			}()
			synctest.Wait()
		}
		for n, a := range inFlight {
			q.Done(a, false)
			synctest.Wait()
			if want := min(max(n+1-leastShare, 0), cap(started)); len(started) != want {
				t.Fatalf("%d have started after %d have ended, want %d", len(started), n+1, want)
			}
		}
		for i := range cap(started) {
			if got := <-started; got != i {
				t.Errorf("write %d started as number %d", got, i)
			}
		}
	})
}

// Goal: the share does not grow under a load that never pauses, and applies although the quiet image's
// first write takes longer than companyTime.
func TestFairShares_ConstantLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeLog(0, 25*time.Millisecond) // so that the run lasts for minutes
		if _, latency := l.run(4096, true); latency > (leastShare+2)*l.serial {
			t.Errorf("the quiet image has waited for %d writes", latency/l.serial)
		}
	})
}
