package request

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/parttest"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// Goal: when the waiting guests of a node that is cut off are killed, no request counts as waiting. The end
// of the outage is logged only once the node reaches the volume again.
func TestTracker_KilledGuests(t *testing.T) {
	const vol = 7
	parttest.Run(t, parttest.Members(3, cluster.Volume{ID: vol, Name: "vms", Replicas: []uint64{1, 2, 3}}), func(t *testing.T, n *parttest.Node) {
		var serves atomic.Bool
		d := &Tracker{Env: n.Env, Cluster: n.Cluster, Serves: func(*cluster.Volume) bool { return serves.Load() },
			Status: func(context.Context) status.Status {
				return status.Status{Volumes: []status.VolumeStatus{{ID: vol, Name: "vms"}}}
			}}
		d.Start()
		expect := func(when string, waits, ends int) {
			t.Helper()
			time.Sleep(2 * status.WaitLimit)
			if began, ended := n.Events("guests-wait"), n.Events("guests-continue"); began != 1 || ended != ends || len(d.Waits()) != waits {
				t.Errorf("%s: %d outages have begun and %d have ended, and the waits are %+v", when, began, ended, d.Waits())
			}
		}
		ticket := d.Enter(vol)
		expect("while a guest waits", 1, 0)
		ticket.Leave(&volume.Op{Kind: volume.Write}, &volume.Result{}, volume.ErrAbandoned)
		expect("after it was killed", 0, 0)
		serves.Store(true)
		expect("after the node has returned", 0, 1)
	})
}
