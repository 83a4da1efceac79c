package drive

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/volume"
)

// Goal: a server that waits for a dead disk leaves the cache's file alone. The agent starts the next server meanwhile,
// which uses the same slots.
func TestCache_StopBesideHungRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newCachedGuest(t)
		g.hangUp()
		hung := make(chan struct{})
		g.before = func(_ context.Context, op *volume.Op) error {
			if op.Kind == volume.Write {
				<-hung
			}
			return nil
		}
		g.check(g.open(WriteBackPrefix + "vms/disk"))
		g.server.serving.Go(func() { <-hung; g.hangUp() })
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go func() { _ = g.server.Shutdown(ctx) }()
		time.Sleep(2 * time.Second)

		path := g.server.cachePath(g.export.(cachedDisk).disk.cacheID())
		before, err := os.ReadFile(path)
		g.check(err)
		close(hung)
		synctest.Wait()
		if after, err := os.ReadFile(path); err != nil || string(after) != string(before) {
			t.Errorf("the old server has changed the file: %v", err)
		}
	})
}

// Goal: a stopped server allows no activation. It can no longer discard the writes that its successor would replay.
func TestCache_ActivationDuringStop(t *testing.T) {
	g := newCachedGuest(t)
	g.hangUp()
	(&node{shared: g.shared, number: 2}).activate(g.file)
	g.check(g.server.Shutdown(t.Context()))
	if g.server.BeforeActivation(t.Context(), "vms/disk") == nil {
		t.Error("a fenced node may activate the image, and still has cached writes")
	}
}
