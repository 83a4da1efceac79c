package admit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// This file holds the leader's back-pressure on the writes of a single image. It lets the work that
// reclaims space keep up with that image, and leaves all other images alone.

// Throttle limits the writes to the image whose merge is being finished (package merge).
type Throttle struct {
	image atomic.Uint64 // 0: none

	mu      sync.Mutex
	credit  int64         // bytes; a write may begin while it is positive
	changed chan struct{} // closed when the credit has grown or the throttle has ended
}

// Admit returns true when a write of that many bytes may start, or false when ctx ends.
func (t *Throttle) Admit(ctx context.Context, file volume.FileID, bytes int64) bool {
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
			return false
		}
	}
	return true
}

// Allow throttles an image, and lets it write so many more bytes. Unused credit expires, and an
// overdraft counts. An image of 0 ends the throttle.
func (t *Throttle) Allow(image volume.FileID, bytes int64) {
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

// longestPause bounds a pause. It is many times what the repair of an extent takes.
const longestPause = 500 * time.Millisecond

// Pause holds back the changes of one image, so that an extent stays the same from its
// comparison to its repair.
type Pause struct {
	throttle Throttle
	end      atomic.Pointer[time.Timer]
}

// Hold holds back the writes of an image, until the next call or for longestPause. 0 holds back none.
func (p *Pause) Hold(image volume.FileID) {
	var end *time.Timer
	if p.throttle.Allow(image, 0); image != 0 {
		end = time.AfterFunc(longestPause, func() { p.Hold(0) })
	}
	if before := p.end.Swap(end); before != nil {
		before.Stop()
	}
}

// Admit returns true when a change of file may start, or false when ctx ends.
func (p *Pause) Admit(ctx context.Context, file volume.FileID) bool {
	return p.throttle.Admit(ctx, file, 0)
}
