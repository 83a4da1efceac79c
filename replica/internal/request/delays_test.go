package request

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
)

// A wait is reported on time while the node's status blocks, as it does when a Raft loop reads a stalled
// disk. The reason is corrected once the status is available again.
func TestTracker_StatusBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now().Add(-time.Hour)
		e := env.New(env.Env{Name: "n1", Log: slog.New(slog.DiscardHandler), Clock: func() time.Duration { return time.Since(began) }, WallClock: time.Now})
		defer e.Wait()
		defer e.Cancel()
		machine, _, err := cluster.Open(disk.NewMem(1).FS(), "n1")
		if err != nil {
			t.Fatal(err)
		}
		var calls atomic.Int32
		stall, endStall := context.WithCancel(t.Context())
		defer endStall()
		d := &Tracker{Env: e, Cluster: catalog.New(machine, nil, e.Closing()), Status: func(context.Context) status.Status {
			calls.Add(1)
			<-stall.Done()
			return status.Status{}
		}}
		d.Start()
		d.Enter(7)

		time.Sleep(status.WaitLimit + time.Second)
		if waits := d.Waits(); len(waits) != 1 || !strings.Contains(waits[0].Reason, "disk") || waits[0].Next == "" {
			t.Fatalf("the waits are %+v, want one that blames a disk", waits)
		}
		time.Sleep(time.Minute)
		if n := calls.Load(); n != 1 {
			t.Errorf("%d calls of Status are blocked, want 1", n)
		}
		endStall()
		time.Sleep(2 * reasonEvery)
		if waits := d.Waits(); len(waits) != 1 || strings.Contains(waits[0].Reason, "disk") {
			t.Errorf("after the stall the waits are %+v, want another reason", waits)
		}
	})
}
