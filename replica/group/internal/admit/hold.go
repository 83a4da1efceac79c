package admit

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"trinas/replica/volume"
)

const (
	// MaxHold is the time after which a hold ends on its own.
	MaxHold = time.Second
	// holdRest is how long an image gets no hold after one has lasted MaxHold. A caller that keeps failing
	// would otherwise pause the guest again and again.
	holdRest = 30 * time.Second
)

// ErrHeld means that an image has a hold, or has recently had one for MaxHold.
var ErrHeld = errors.New("its writes were held for another snapshot a moment ago")

// hold keeps the changes of some images out of the log.
type hold struct {
	id       uint64
	expired  bool // it holds nothing back any more, and only prevents the next one
	inFlight int  // operations that were admitted before it
	drained  chan struct{}
	timer    *time.Timer
}

// Hold holds back all changes of the images, until Release or for MaxHold. It returns once the earlier ones
// are done. The caller chooses id at random.
func (q *Queue) Hold(ctx context.Context, id uint64, images []volume.FileID) error {
	h := q.beginHold(id, images)
	if h == nil {
		return ErrHeld
	}
	select {
	case <-h.drained:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (q *Queue) beginHold(id uint64, images []volume.FileID) *hold {
	q.mu.Lock()
	defer q.mu.Unlock()
	if slices.ContainsFunc(images, func(image volume.FileID) bool { return image == 0 || q.holds[image] != nil }) {
		return nil
	}
	h := &hold{id: id, drained: make(chan struct{})}
	for _, image := range images {
		q.holds[image] = h
	}
	for key, l := range q.lines {
		if q.holds[key.image] == h {
			h.inFlight += l.inFlight
		}
	}
	if h.inFlight == 0 {
		close(h.drained)
	}
	h.timer = time.AfterFunc(MaxHold, func() { q.expire(h) })
	return h
}

func (q *Queue) expire(h *hold) {
	q.mu.Lock()
	defer q.mu.Unlock()
	h.expired = true
	q.admitWaiters(time.Now())
	time.AfterFunc(holdRest, func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		maps.DeleteFunc(q.holds, func(_ volume.FileID, other *hold) bool { return other == h })
	})
}

// Release ends a hold, unless that has ended on its own.
func (q *Queue) Release(id uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	maps.DeleteFunc(q.holds, func(_ volume.FileID, h *hold) bool {
		if h.id != id || h.expired {
			return false
		}
		h.timer.Stop()
		return true
	})
	q.admitWaiters(time.Now())
}

// isHeld needs mu.
func (q *Queue) isHeld(image volume.FileID) bool {
	h := q.holds[image]
	return h != nil && !h.expired
}

// noteFinished counts an operation of an image towards its hold's drain. It needs mu.
func (q *Queue) noteFinished(image volume.FileID) {
	if h := q.holds[image]; h != nil && h.inFlight > 0 {
		if h.inFlight--; h.inFlight == 0 {
			close(h.drained)
		}
	}
}
