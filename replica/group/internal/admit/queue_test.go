package admit

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

func newTestQueue() *Queue { return NewQueue(32<<20, func() time.Duration { return 0 }) }

func writeOf(image volume.FileID, bytes int) Request {
	return Request{Image: image, Bytes: bytes, MergeBytes: int64(bytes)}
}

func write(q *Queue, image volume.FileID, bytes int) Ticket {
	ticket, _ := q.Enter(context.Background(), writeOf(image, bytes), nil)
	return ticket
}

// Goal: no more bytes are in flight than the limit, but a single operation always may be.
func TestQueue_Limit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue(100, nil)
		first, second := write(q, 1, 300), make(chan Ticket, 1)
		go func() { second <- write(q, 2, 60) }()
		if synctest.Wait(); len(second) > 0 {
			t.Error("60 bytes were admitted beside 300, with a limit of 100")
		}
		q.Done(first, false)
		q.Done(<-second, false)
		if q.Bytes() != 0 || q.InFlight() != 0 {
			t.Errorf("%d bytes of %d operations are left", q.Bytes(), q.InFlight())
		}
	})
}

// Goal: images take turns, and each keeps its order, however many writes one of them has queued.
func TestQueue_Turns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, names := newTestQueue(), []string{"a1", "a2", "a3", "a4", "b1", "b2", "c1"}
		first := write(q, 'a', LargeBytes)
		write(q, 'a', LargeBytes)
		order := make(chan string, len(names))
		for _, name := range names {
			go func() {
				ticket := write(q, volume.FileID(name[0]), LargeBytes)
				order <- name
				q.Done(ticket, false)
			}()
			synctest.Wait()
		}
		q.Done(first, false)
		for _, want := range []string{"a1", "b1", "c1", "a2", "b2", "a3", "a4"} {
			if got := <-order; got != want {
				t.Errorf("%s was admitted instead of %s", got, want)
			}
		}
	})
}

// Goal: whatever the reason, 300 waiting writes are reported with it, delay no other image, and end
// with their context.
func TestQueue_Reasons(t *testing.T) {
	const waiting = 300
	fill := func(count, bytes int) func(*Queue) {
		return func(q *Queue) {
			for range count {
				write(q, 1, bytes)
			}
			q.Done(write(q, 2, 4096), false)
		}
	}
	for reason, c := range map[Reason]struct {
		bytes    int
		prepare  func(*Queue)
		obstacle func() Reason
	}{
		LogBusy: {LargeBytes, fill(largeLeast, LargeBytes), nil},
		Share:   {4096, fill(leastShare, 4096), nil},
		Merge:   {4096, func(q *Queue) { q.Allow(1, 0) }, nil},
		Repair:  {4096, func(q *Queue) { q.Pause(1) }, nil},
		Space:   {4096, func(*Queue) {}, func() Reason { return Space }},
	} {
		t.Run(string(reason), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newTestQueue()
				c.prepare(q)
				before := q.InFlight()
				ctx, cancel := context.WithCancel(t.Context())
				errs := make(chan error, waiting)
				for range waiting {
					go func() {
						_, err := q.Enter(ctx, writeOf(1, c.bytes), c.obstacle)
						errs <- err
					}()
				}
				began := time.Now()
				time.Sleep(100 * time.Millisecond)
				q.Done(write(q, 2, 4096), false)
				if got, want := q.Waits(), []Wait{{1, reason, waiting, time.Since(began)}}; !slices.Equal(got, want) || want[0].Oldest != 100*time.Millisecond {
					t.Errorf("after a write of another image: %v, want %v after 100 ms", got, want)
				}
				cancel()
				for range waiting {
					if err := <-errs; !errors.Is(err, context.Canceled) {
						t.Fatalf("a cancelled wait returned %v", err)
					}
				}
				if len(q.Waits()) > 0 || q.InFlight() != before {
					t.Errorf("afterwards: waits %v, %d in flight instead of %d", q.Waits(), q.InFlight(), before)
				}
			})
		})
	}
}

// Goal: a merge's credit admits writes until it is overdrawn, and a pause ends without help.
func TestQueue_Throttle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue()
		q.Allow(1, 0)
		for range 10 {
			go write(q, 1, 4096)
		}
		for _, step := range []struct{ credit, inFlight int64 }{{0, 0}, {5000, 2}, {3000, 2}, {200, 3}} {
			synctest.Wait()
			if q.Allow(1, step.credit); q.InFlight() != step.inFlight {
				t.Errorf("after a credit of %d bytes, %d writes have started, want %d", step.credit, q.InFlight(), step.inFlight)
			}
		}
		q.Pause(1)
		q.Allow(0, 0)
		began := time.Now()
		if write(q, 1, 4096); time.Since(began) != longestPause || q.InFlight() != 11 {
			t.Errorf("%d writes have started after %s", q.InFlight(), time.Since(began))
		}
	})
}

// Goal: a write that names the invalid file 0 does not count as throttled. It would wait forever, and
// so would the merges, which have no image and queue behind it.
func TestQueue_WriteWithoutImage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newTestQueue()
		for _, bytes := range []int{4096, LargeBytes} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			ticket, err := q.Enter(ctx, writeOf(0, bytes), nil)
			if cancel(); err != nil {
				t.Errorf("a write of %d bytes: %v", bytes, err)
			}
			q.Done(ticket, false)
		}
	})
}
