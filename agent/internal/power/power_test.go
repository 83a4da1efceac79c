package power

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: a shutdown waits no longer than its limit, and not at all for an agent that fails.
func TestAwaitOtherGuests(t *testing.T) {
	for reply, want := range map[string]time.Duration{`["guests on n3 use volume vms"]`: time.Minute, "garbled": 0} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			send := func(context.Context, string, string, []byte) ([]byte, error) { return []byte(reply), nil }
			if err := AwaitOtherGuests(t.Context(), send, "n1", time.Minute, func(string) {}); err == nil || time.Since(began) != want {
				t.Errorf("%s: after %s: %v", reply, time.Since(began), err)
			}
		})
	}
}
