package transport

import (
	"slices"
	"sort"

	"trinas/replica/internal/flow"
)

// This file orders the frames that wait for a call lane. One guest can have megabytes waiting there,
// and a quiet guest's request must not wait for all of them. So each image gets an equal share of the
// bytes (self-clocked fair queueing: Golestani, 1994). As on the primary, an image's small frames
// overtake its large ones. The socket holds little that is unsent (unsentBytes), so the queue forms here.

// takeBytes limits a writer's batch, for which a frame that arrives later has to wait.
const takeBytes = 256 << 10

// fairQueue is a queue of frames. The zero value is empty. Its owner does the locking.
type fairQueue[T comparable] struct {
	waiting []turn[T]       // sorted by end
	served  uint64          // the end of the frame that was taken last
	ends    map[line]uint64 // of the last waiting frame of each line
}

// line identifies the frames that keep their order.
type line struct {
	flow  flow.ID
	large bool
}

type turn[T any] struct {
	frame T
	line  line
	bytes int
	end   uint64 // the bytes that each busy line will have sent when this frame is complete
}

func (q *fairQueue[T]) push(frame T, id flow.ID, bytes int) {
	if q.ends == nil {
		q.ends = map[line]uint64{}
	}
	l := line{id, bytes >= directBytes}
	end := max(q.served, q.ends[l]) + uint64(bytes)
	q.ends[l] = end
	at := sort.Search(len(q.waiting), func(i int) bool { return q.waiting[i].end > end })
	q.waiting = slices.Insert(q.waiting, at, turn[T]{frame, l, bytes, end})
}

// take appends the next frames to batch: up to takeBytes, but at least one if any is waiting.
func (q *fairQueue[T]) take(batch []T) []T {
	n, bytes := 0, 0
	for _, t := range q.waiting {
		if bytes += t.bytes; n > 0 && bytes > takeBytes {
			break
		}
		n, batch, q.served = n+1, append(batch, t.frame), t.end
		q.forget(t)
	}
	q.waiting = slices.Delete(q.waiting, 0, n)
	return batch
}

func (q *fairQueue[T]) remove(frame T) {
	if i := slices.IndexFunc(q.waiting, func(t turn[T]) bool { return t.frame == frame }); i >= 0 {
		q.forget(q.waiting[i])
		q.waiting = slices.Delete(q.waiting, i, i+1)
	}
}

// forget ends a line if t was its last frame.
func (q *fairQueue[T]) forget(t turn[T]) {
	if q.ends[t.line] == t.end {
		delete(q.ends, t.line)
	}
}

func (q *fairQueue[T]) len() int { return len(q.waiting) }
