package group

import (
	"context"
	"sync"
	"sync/atomic"

	"trinas/replica/volume"
)

// This file holds the leader's back-pressure on the writes of a single image. It lets the work that
// reclaims space keep up with that image, and leaves all other images alone.

// pendingPunchLimit is how much of an image may wait to be freed by the file system before further
// discards of that image wait too. Otherwise checkpoints would fall behind, and in the end Apply
// would have to do the work.
const pendingPunchLimit = 256 << 20

// awaitReclaiming returns when op may be proposed, or ErrNotSent.
func (g *Group) awaitReclaiming(ctx context.Context, op *volume.Op) error {
	switch op.Kind {
	case volume.Write:
		return g.throttle.admit(ctx, op.File, int64(len(op.Data))+blockBytes)
	case volume.Deallocate:
		for try := 0; g.Volume.PendingPunchBytes(op.File, op.Gen) > pendingPunchLimit; try++ {
			if Backoff(ctx, g.ctx.Done(), nil, min(try, 2)) != nil {
				return ErrNotSent
			}
		}
		return g.throttle.admit(ctx, op.File, int64(op.Count/volume.ExtentBytes+1)*blockBytes)
	}
	return nil
}

// writeThrottle limits the writes to the image whose merge is being finished (garbage.go).
type writeThrottle struct {
	image atomic.Uint64 // 0: none

	mu      sync.Mutex
	credit  int64         // bytes; a write may begin while it is positive
	changed chan struct{} // closed when the credit has grown or the throttle has ended
}

func (t *writeThrottle) admit(ctx context.Context, file volume.FileID, bytes int64) error {
	for file != 0 && t.image.Load() == uint64(file) {
		t.mu.Lock()
		changed, admitted := t.changed, t.image.Load() != uint64(file) || t.credit > 0
		if admitted {
			t.credit -= bytes
		}
		t.mu.Unlock()
		if admitted {
			break
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ErrNotSent
		}
	}
	return nil
}

// allow throttles an image, and lets it write so many more bytes. Unused credit expires, and an
// overdraft counts. An image of 0 ends the throttle.
func (t *writeThrottle) allow(image volume.FileID, bytes int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.image.Swap(uint64(image)) != uint64(image) {
		t.credit = 0
	}
	t.credit = min(t.credit, 0) + bytes
	if t.changed != nil {
		close(t.changed)
	}
	t.changed = make(chan struct{})
}
