package bubble

import (
	"context"
	"crypto/rand"
	"os"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestOrder logs what Go leaves to chance. Its seed 13 fails.
func TestOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		set, ready := map[int]bool{}, make(chan struct{})
		close(ready)
		for i := range 100 {
			set[i] = true
		}
		var all sync.WaitGroup
		for i := range set {
			all.Go(func() {
				time.Sleep(time.Second)
				select {
				case <-ready:
					t.Log(i, rand.Text())
				case <-ready:
					t.Log(i, t.TempDir())
				}
			})
		}
		all.Wait()
	})
	if os.Getenv("FIRST") == "13" {
		t.Error("unlucky")
	}
}

// TestAddresses logs the order in which a context cancels its children. The variable MOVE gives them
// other addresses.
func TestAddresses(t *testing.T) {
	for range os.Getenv("MOVE") {
		context.AfterFunc(t.Context(), func() {})
	}
	synctest.Test(t, func(t *testing.T) {
		parent, cancel := context.WithCancel(t.Context())
		for i := range 100 {
			context.AfterFunc(parent, func() { t.Log(i) })
		}
		cancel()
		synctest.Wait()
	})
}

// TestRealClock logs what no overlay can repeat.
func TestRealClock(t *testing.T) { t.Log(time.Now().UnixNano()) }
