package admit

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: a hold begins once the image's earlier writes are done, delays no other image, and ends with its release.
func TestHold_DrainsAndReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, held, later := newTestQueue(), make(chan error, 1), make(chan Ticket, 1)
		earlier := write(q, 1, 4096)
		go func() { held <- q.Hold(t.Context(), 7, []volume.FileID{1, 2}) }()
		synctest.Wait()
		go func() { later <- write(q, 2, 4096) }()
		q.Done(write(q, 3, 4096), true)
		if synctest.Wait(); len(held) > 0 {
			t.Error("the hold has begun while a write is in flight")
		}
		q.Done(earlier, true)
		if err := <-held; err != nil {
			t.Fatal(err)
		}
		if err := q.Hold(t.Context(), 8, []volume.FileID{2}); !errors.Is(err, ErrHeld) {
			t.Errorf("a second hold returns %v", err)
		}
		q.Release(8)
		if synctest.Wait(); len(later) > 0 || q.Waits()[0].Reason != Snapshot {
			t.Errorf("during the hold, the waits are %+v", q.Waits())
		}
		began := time.Now()
		q.Release(7)
		q.Done(<-later, true)
		if err := q.Hold(t.Context(), 9, []volume.FileID{2}); err != nil || time.Since(began) > 0 {
			t.Errorf("after the release, the write waits for %s, and a new hold returns %v", time.Since(began), err)
		}
	})
}

// Goal: a hold that nobody releases ends after MaxHold, and the image is then left alone for a while.
func TestHold_EndsOnItsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, began := newTestQueue(), time.Now()
		if err := q.Hold(t.Context(), 7, []volume.FileID{1}); err != nil {
			t.Fatal(err)
		}
		if q.Done(write(q, 1, 4096), true); time.Since(began) != MaxHold {
			t.Errorf("the write has waited for %s", time.Since(began))
		}
		q.Release(7)
		if err := q.Hold(t.Context(), 8, []volume.FileID{1}); !errors.Is(err, ErrHeld) {
			t.Errorf("the next hold returns %v", err)
		}
		time.Sleep(holdRest + time.Second)
		if err := q.Hold(t.Context(), 9, []volume.FileID{1}); err != nil {
			t.Errorf("after the rest, a hold returns %v", err)
		}
	})
}
