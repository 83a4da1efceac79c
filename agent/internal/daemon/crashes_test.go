package daemon

import (
	"testing"
	"testing/synctest"
	"time"
)

// Goal: three crashes within a day are a problem for that day. Stops, drills and a further run in one process are none.
func TestCrashLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		var c *crashLog
		start := func(inDrill, wantProblem bool) {
			t.Helper()
			time.Sleep(time.Hour)
			c = &crashLog{dir: dir}
			c.started(inDrill)
			c.started(false)
			if got := c.problems("n1"); (got != nil) != wantProblem {
				t.Fatalf("the problems are %+v", got)
			}
		}
		for range manyCrashes {
			start(false, false)
			start(true, false)
			c.stopping()
		}
		for range manyCrashes {
			start(false, false)
		}
		start(false, true)
		c.stopping()
		start(false, true)
		if time.Sleep(crashPeriod); c.problems("n1") != nil {
			t.Error("the problem never ends")
		}
	})
}
