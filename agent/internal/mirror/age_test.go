package mirror

import (
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
)

// Goal: after the mirror's clock was ahead, both sites show a copy's real age. After a restart they show
// that it is unknown, also once the clock has passed the copy's time. The next copy corrects that.
func TestMirror_AgeAfterFastClock(t *testing.T) {
	simulate(t, singleNodes(40), func(w *world) {
		const ahead = 8 * time.Minute
		office, far := w.office, w.far
		office.create("100", "shop", []byte("early"))
		far.ahead.Store(int64(ahead))
		far.mirror(office, control.OfferRequest{}, "last=3")
		far.await("copy", time.Minute, func() bool { return far.guest("100").Copies > 0 })
		copied := time.Now()
		far.change("office", control.MirrorChange{Paused: new(true)})
		far.ahead.Store(0)
		expect := func(when string, after time.Duration, want time.Time) {
			w.t.Helper()
			time.Sleep(after)
			for _, g := range []control.MirroredGuest{far.guest("100"), office.status().Offers[0].Guests[0]} {
				if g.Copies != 1 || g.AsOf.Sub(want).Abs() > clockSlack || (g.Error == unknownAge) != want.IsZero() {
					w.t.Errorf("%s: the guest is %+v, want it as of %s", when, g, want)
				}
			}
		}
		expect("after the correction", settled, copied)
		if done := far.mustRestore(control.RestoreRequest{Guest: "100", DryRun: true}); !strings.Contains(strings.Join(done.Notes, " "), "clock was ahead") {
			w.t.Errorf("the takeover's notes are %q", done.Notes)
		}
		far.crash(func() {}, 1)
		expect("after a restart", settled, time.Time{})
		expect("after the copy's time", ahead, time.Time{})
		far.change("office", control.MirrorChange{Paused: new(false)})
		far.awaitCopies("100")

		// The source's own clock was ahead when it got the last report.
		office.ahead.Store(int64(2 * time.Minute))
		time.Sleep(2 * reportEvery)
		far.crash(func() {
			office.ahead.Store(0)
			if g := office.status().Offers[0].Guests[0]; !g.AsOf.IsZero() || g.State != control.GuestOverdue {
				w.t.Errorf("with a report from the future, the guest is %+v", g)
			}
		}, 1)
	})
}
