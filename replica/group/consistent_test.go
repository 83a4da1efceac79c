package group

import (
	"testing"
	"testing/synctest"
)

// Goal: a resync waits for reads that are in progress, and lets none in until it ends.
func TestObjectReaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s objectReaders
		kept := false
		for range 2 {
			if !s.enter() {
				t.Fatal("no read is let in")
			}
		}
		go func() { s.exclude(); kept = true }()
		s.leave()
		synctest.Wait()
		if kept || s.enter() {
			t.Error("a resync runs beside a read, or a read begins while one waits")
		}
		s.leave()
		synctest.Wait()
		if !kept || s.enter() {
			t.Error("a resync waits for nobody, or a read begins beside it")
		}
		if s.admit(); !s.enter() {
			t.Error("no read is let in after the resync")
		}
	})
}
