package group

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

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
	if err := g.paused.admit(ctx, op.File, 0); err != nil {
		return err
	}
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

// longestPause bounds PauseWrites. It is many times what the repair of an extent takes.
const longestPause = 500 * time.Millisecond

// writePause holds back the changes of one image, so that an extent stays the same from its
// comparison to its repair.
type writePause struct {
	writeThrottle
	end atomic.Pointer[time.Timer]
}

// PauseWrites holds back further changes of an image on this leader, until ResumeWrites, the next
// PauseWrites, or for half a second. An image of 0 holds back none.
func (g *Group) PauseWrites(image volume.FileID) {
	var end *time.Timer
	if g.paused.allow(image, 0); image != 0 {
		end = time.AfterFunc(longestPause, g.ResumeWrites)
	}
	if before := g.paused.end.Swap(end); before != nil {
		before.Stop()
	}
}

// ResumeWrites ends PauseWrites.
func (g *Group) ResumeWrites() { g.PauseWrites(0) }
