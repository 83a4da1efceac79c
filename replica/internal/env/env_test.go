package env

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/group"
)

// Periodic work ends with the node, and the first cause of a halt is kept.
func TestEnv(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, calls := New(Env{}), 0
		e.Every(time.Second, func(context.Context) { calls++ })
		time.Sleep(3500 * time.Millisecond)
		e.Cancel()
		e.Wait()
		if calls != 3 || e.Err() != nil {
			t.Errorf("%d calls in 3.5 s, and the error %v", calls, e.Err())
		}
		if err := e.Pause(t.Context(), 5); !errors.Is(err, group.ErrClosed) {
			t.Errorf("a pause of a closed node returns %v", err)
		}
		e.Halt(io.EOF)
		e.Halt(io.ErrClosedPipe)
		if <-e.Halted(); !errors.Is(e.Err(), io.EOF) {
			t.Errorf("the cause is %v, want the first one", e.Err())
		}
	})
}
