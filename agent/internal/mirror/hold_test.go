package mirror

import (
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/replica/volume"
)

// Goal: the hold of a destroyed guest is deleted, also if the clock was ahead when it was taken.
func TestMirror_HoldFromWrongClock(t *testing.T) {
	simulate(t, singleNodes(35), func(w *world) {
		office, far := w.office, w.far
		office.ahead.Store(int64(365 * 24 * time.Hour))
		office.create("100", "shop", []byte("shop"))
		far.mirror(office, control.OfferRequest{}, "last=1")
		far.awaitCopies("100")
		office.destroy("100")
		time.Sleep(tidyEvery + 2*reportEvery)
		if holds := office.points(volume.HoldPrefix, ""); len(holds) != 1 {
			w.t.Fatalf("want the recent hold, which a transfer may still read: %v", idsOf(holds))
		}
		office.ahead.Store(0)
		time.Sleep(tidyEvery + 2*reportEvery)
		if holds := office.points(volume.HoldPrefix, ""); len(holds) != 0 {
			w.t.Errorf("the source still holds %v", idsOf(holds))
		}
	})
}
