package workers

import (
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: requests reuse one goroutine while another request hangs. synctest fails if a worker outlives its time.
func TestPool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Pool
		hanging, jobsOf := make(chan struct{}), map[string]int{}
		p.Go(func() { <-hanging })
		for range 10 {
			p.Go(func() { jobsOf[strings.Fields(string(debug.Stack()))[1]]++ })
			synctest.Wait()
		}
		if len(jobsOf) != 1 {
			t.Errorf("jobs by goroutine: %v", jobsOf)
		}
		time.Sleep(2 * lifetime)
		close(hanging)
	})
}
