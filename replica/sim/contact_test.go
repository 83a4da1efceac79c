package sim

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// withGuest is three nodes and an image that is active on node 3. Node 1 is the primary.
func withGuest(t *testing.T, play func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := New(t, 32, 3)
		vol := c.Volume("v")
		f := c.create(vol, "disk")
		c.Transfer(vol, 1)
		c.must(c.activate(3, "disk", time.Second))
		play(t, c, vol, f)
	})
}

func (c *Cluster) restartPrimary(vol volume.ID) {
	c.Crash(1)
	c.Start(1)
	c.Transfer(vol, 1)
}

// Goal: the queued write of a guest whose node was silent for long never lands on its successor's, however the node was silent and whatever
// the primary has been through.
func TestFence_SilentNode(t *testing.T) {
	t.Parallel()
	unreachable, frozen := func(c *Cluster) { c.Net.Isolate(3) }, func(c *Cluster) { c.Pause(3) }
	restartAll := func(c *Cluster, _ volume.ID) {
		for _, each := range []func(uint64){c.Crash, c.Start} {
			each(1)
			each(2)
		}
	}
	for name, tt := range map[string]struct {
		silence func(*Cluster)
		then    func(*Cluster, volume.ID)
		within  time.Duration // the activation
	}{
		"unreachable, the primary restarts": {unreachable, (*Cluster).restartPrimary, time.Second},
		"unreachable, all others restart":   {unreachable, restartAll, 11 * time.Second},
		"frozen":                            {frozen, func(*Cluster, volume.ID) {}, time.Second},
		"frozen, the primary restarts":      {frozen, (*Cluster).restartPrimary, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			withGuest(t, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
				tt.silence(c)
				late := make(chan volume.Errno, 1)
				go func() {
					res, _ := c.Do(3, vol, writeOp(f, 0, []byte("old")), time.Hour)
					late <- res.Err
				}()
				time.Sleep(30 * time.Second)
				tt.then(c, vol)
				began := time.Now()
				c.must(c.activate(2, "disk", time.Minute))
				if took := time.Since(began); took > tt.within {
					t.Errorf("the activation took %s", took)
				}
				_, err := c.Do(2, vol, writeOp(f, 0, []byte("new")), time.Minute)
				c.must(err)
				c.Net.Rejoin(3)
				c.Resume(3)
				errno := <-late
				if res, err := c.Do(2, vol, readOp(f, 0, 3), time.Minute); err != nil || errno != volume.EFENCED || !bytes.Equal(res.Data, []byte("new")) {
					t.Errorf("the old write: errno %d; the image holds %q, %v", errno, res.Data, err)
				}
			})
		})
	}
}

// Goal: the source of a live migration keeps its image across a change of primary, and across a restart of its own agent at the same time.
func TestFence_MigrationAcrossRestarts(t *testing.T) {
	t.Parallel()
	for name, happen := range map[string]func(c *Cluster, vol volume.ID){
		"hand-over":            func(c *Cluster, vol volume.ID) { c.Transfer(vol, 2) },
		"the primary is lost":  func(c *Cluster, _ volume.ID) { c.Crash(1) },
		"the primary restarts": (*Cluster).restartPrimary,
		"all restart, the source last": func(c *Cluster, _ volume.ID) {
			for id := range uint64(3) {
				c.Crash(id + 1)
			}
			c.Start(1)
			c.Start(2)
			time.AfterFunc(6*time.Second, func() { c.Start(3) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			withGuest(t, func(t *testing.T, c *Cluster, vol volume.ID, f volume.Attr) {
				time.Sleep(time.Minute)
				happen(c, vol)
				c.must(c.activate(2, "disk", 9*time.Second))
				time.Sleep(6 * time.Second)
				for _, node := range []uint64{3, 2} {
					if res, err := c.Do(node, vol, writeOp(f, 0, []byte("x")), 10*time.Second); err != nil || res.Err != volume.OK {
						t.Errorf("write through node %d: errno %d, %v", node, res.Err, err)
					}
				}
			})
		})
	}
}
