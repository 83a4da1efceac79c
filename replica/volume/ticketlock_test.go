package volume

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: waiters get the lock one at a time and in order, and virtual time passes while they wait.
func TestTicketLock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l ticketLock
		var all sync.WaitGroup
		var order []int
		began := time.Now()
		for i := range 4 {
			all.Go(func() {
				l.Lock()
				defer l.Unlock()
				time.Sleep(time.Second)
				order = append(order, i)
			})
			synctest.Wait()
		}
		if all.Wait(); !slices.Equal(order, []int{0, 1, 2, 3}) || time.Since(began) != 4*time.Second {
			t.Errorf("order %v, after %s", order, time.Since(began))
		}
	})
}
