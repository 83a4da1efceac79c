package sim

import (
	"context"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica"
)

// Goal: when the waiting guest of a node that is cut off is killed, no request counts as waiting. The end
// of the outage is logged only once the node reaches the volume again.
func TestWaits_KilledGuest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var ended atomic.Int32
		c := New(t, 45, 3, func(o *replica.Options) { o.Log = slog.New(counter{event: "guests-continue", lines: &ended}) })
		vol := c.Volume("v")
		f := c.create(vol, "f")
		node := c.Primary(vol)%3 + 1
		expect := func(when string, waits bool, ends int32) {
			t.Helper()
			time.Sleep(2 * replica.WaitLimit)
			if s, _ := c.Node(node).Service(context.Background(), "v"); (s.Wait != nil) != waits || ended.Load() != ends {
				t.Errorf("%s: %d outages have ended, and the wait is %+v", when, ended.Load(), s.Wait)
			}
		}
		c.Net.Isolate(node)
		guests := c.startGuests(vol, f, 512, time.Second, node)
		expect("while a guest waits", true, 0)
		guests.stop()
		expect("after it was killed", false, 0)
		c.Net.Rejoin(node)
		expect("after the node has returned", false, 1)
	})
}
