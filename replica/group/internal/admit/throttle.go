package admit

import (
	"time"

	"trinas/replica/volume"
)

// throttle lets a merge and a repair each hold back one image. Guarded by Queue.mu.
type throttle struct {
	image  volume.FileID // whose merge is being finished; 0: none
	credit int64         // bytes; a write may begin while it is positive

	paused volume.FileID // 0: none
	resume *time.Timer
}

// Allow throttles an image's writes for a merge, and lets it write so many more bytes. Unused credit
// expires, and an overdraft counts. An image of 0 ends the throttle.
func (q *Queue) Allow(image volume.FileID, bytes int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := &q.throttle
	if t.image != image {
		t.image, t.credit = image, 0
	}
	t.credit = min(t.credit, 0) + bytes
	q.admitWaiters(time.Now())
}

// longestPause bounds a pause. It is many times what the repair of an extent takes.
const longestPause = 500 * time.Millisecond

// Pause holds back all changes of an image, so that an extent stays the same from its comparison to its
// repair. It lasts until the next call, or for longestPause. An image of 0 holds back none.
func (q *Queue) Pause(image volume.FileID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	t := &q.throttle
	if t.resume != nil {
		t.resume.Stop()
	}
	if t.paused, t.resume = image, nil; image != 0 {
		t.resume = time.AfterFunc(longestPause, func() { q.Pause(0) })
	}
	q.admitWaiters(time.Now())
}
