// Package admit decides when an operation may enter a volume's log.
//
// Operations wait in their image's queue, outside the log, where they delay no other image. Images
// take turns. Each wait can be cancelled, and has a Reason.
//
// The package must never fail an operation, or change the order of an image's writes of one class.
// Floor 2.
package admit

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// Reason says why an operation waits. The words appear in JSON.
type Reason string

const (
	Admitted Reason = ""
	LogBusy  Reason = "log"      // the log has as much in flight as it may
	Share    Reason = "share"    // the image has its share in flight
	Merge    Reason = "merge"    // a merge has to catch up with the image
	Repair   Reason = "repair"   // an extent of the image is being repaired
	Space    Reason = "space"    // the volume is about to get free space
	Discards Reason = "discards" // the file system has yet to free the image's earlier discards
	Disk     Reason = "disk"     // the replicas' disks have a backlog of writes
	Replica  Reason = "replica"  // a replica has to catch up with the large writes
	Snapshot Reason = "snapshot" // the image is part of a snapshot of several volumes
)

// Request describes an operation.
type Request struct {
	Image volume.FileID // 0: the operation concerns no single file
	Bytes int           // of its entry
	// MergeBytes is what a write or a discard adds to the merge of its image. It is 0 for all other
	// operations, which have no share and are not throttled.
	MergeBytes int64
	// Writes is the number of places at which it writes data. Operations without any are not paced.
	Writes int
	// Offset and End are the bytes of the image that a write changes.
	Offset, End uint64
	// Staged says that a large write's data takes another way than the log, where it therefore delays nobody.
	Staged bool
}

// Queue admits the operations of one group. They are in flight from Enter until Done.
type Queue struct {
	limitBytes  int
	largeTarget func() time.Duration
	count       atomic.Int64 // of operations in flight

	mu       sync.Mutex
	bytes    int // in flight
	lines    map[lineKey]*line
	turns    []*line // the lines with waiters; the first has the next turn
	spare    *line   // saves an allocation per operation at depth 1
	stopped  map[*waiter]Reason
	large    largeWrites
	shares   shares
	throttle throttle
	holds    map[volume.FileID]*hold
	pace     pace
}

// class separates an image's operations. Its small writes overtake its large ones, and operations
// such as an activation overtake both.
type class uint8

const (
	otherClass class = iota
	smallClass
	largeClass
	stagedClass
	classes
)

type lineKey struct {
	image volume.FileID
	class class
}

// line holds an image's operations of one class.
type line struct {
	lineKey
	inFlight int
	waiters  []*waiter // the oldest first
}

type waiter struct {
	Request
	since    time.Time
	admitted chan Ticket // 1 buffered
}

// Ticket is an operation in flight. The zero Ticket stands for none.
type Ticket struct {
	line  *line
	bytes int
	since time.Time
	// load is what was in flight at the start, including this operation: the bytes of all large
	// operations, or else the number in its line.
	load    int
	alone   bool
	isWrite bool
}

// NewQueue returns a queue that keeps at most limitBytes in flight, or a single larger operation.
// largeTarget returns the latency that large operations may have.
func NewQueue(limitBytes int, largeTarget func() time.Duration) *Queue {
	return &Queue{limitBytes: limitBytes, largeTarget: largeTarget, lines: map[lineKey]*line{}, stopped: map[*waiter]Reason{},
		holds: map[volume.FileID]*hold{}}
}

// Enter returns when an operation may enter the log, or with ctx's error. The caller must pass the
// ticket to Done.
//
// obstacle, if not nil, reports a reason that lies outside the queue. It is polled. The image's other
// operations pass meanwhile, because they may need no space, for example.
func (q *Queue) Enter(ctx context.Context, r Request, obstacle func() Reason) (Ticket, error) {
	if obstacle != nil {
		if reason := obstacle(); reason != Admitted {
			if err := q.awaitRemoval(ctx, r, reason, obstacle); err != nil {
				return Ticket{}, err
			}
		}
	}
	now := time.Now()
	q.mu.Lock()
	l := q.lineOf(r)
	if r.MergeBytes > 0 {
		q.shares.noteWrite(r.Image, now)
	}
	if len(l.waiters) == 0 && q.reasonFor(l, r, now) == Admitted {
		defer q.mu.Unlock()
		return q.start(l, r, now), nil
	}
	if l.class == largeClass && q.large.isFull() {
		q.large.waitedAt = now
	}
	w := &waiter{Request: r, since: now, admitted: make(chan Ticket, 1)}
	if l.waiters = append(l.waiters, w); len(l.waiters) == 1 {
		q.turns = append(q.turns, l)
	}
	q.mu.Unlock()

	select {
	case t := <-w.admitted:
		return t, nil
	case <-ctx.Done():
		q.cancel(l, w)
		return Ticket{}, ctx.Err()
	}
}

// The pause between two polls of an obstacle doubles between these bounds.
const firstPoll, slowestPoll = 2 * time.Millisecond, 50 * time.Millisecond

func (q *Queue) awaitRemoval(ctx context.Context, r Request, reason Reason, obstacle func() Reason) error {
	w := &waiter{Request: r, since: time.Now()}
	defer func() {
		q.mu.Lock()
		defer q.mu.Unlock()
		delete(q.stopped, w)
	}()
	for pause := firstPoll; reason != Admitted; pause, reason = min(2*pause, slowestPoll), obstacle() {
		q.mu.Lock()
		q.stopped[w] = reason
		q.mu.Unlock()
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (q *Queue) cancel(l *line, w *waiter) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if i := slices.Index(l.waiters, w); i < 0 {
		q.finish(<-w.admitted)
	} else if l.waiters = slices.Delete(l.waiters, i, i+1); len(l.waiters) == 0 {
		q.turns = slices.DeleteFunc(q.turns, func(other *line) bool { return other == l })
		q.dropIfIdle(l)
	}
	q.admitWaiters(time.Now())
}

// Done ends an operation. The limits adapt to its latency if it was applied.
func (q *Queue) Done(t Ticket, applied bool) {
	if t.line == nil {
		return
	}
	now := time.Now()
	q.mu.Lock()
	defer q.mu.Unlock()
	switch took := now.Sub(t.since); {
	case !applied:
	case t.line.class == largeClass:
		q.large.learn(t.load, q.limitBytes, took, q.largeTarget())
	case t.line.class == smallClass && took > 0:
		q.shares.learn(t, took, now)
	}
	if t.isWrite {
		q.shares.noteWrite(t.line.image, now)
	}
	q.finish(t)
	q.admitWaiters(now)
}

// The functions from here to admitWaiters need mu.

func (q *Queue) lineOf(r Request) *line {
	key := lineKey{r.Image, otherClass}
	switch {
	case r.Staged:
		key.class = stagedClass
	case r.Bytes >= LargeBytes:
		key.class = largeClass
	case r.MergeBytes > 0:
		key.class = smallClass
	}
	l := q.lines[key]
	if l == nil {
		if l, q.spare = q.spare, nil; l == nil {
			l = &line{}
		}
		l.lineKey, q.lines[key] = key, l
	}
	return l
}

func (q *Queue) dropIfIdle(l *line) {
	if l.inFlight == 0 && len(l.waiters) == 0 {
		delete(q.lines, l.lineKey)
		q.spare = l
	}
}

// reasonFor has all conditions of the queue. r is the first of its line.
func (q *Queue) reasonFor(l *line, r Request, now time.Time) Reason {
	switch {
	case r.Image != 0 && r.Image == q.throttle.paused:
		return Repair
	case q.isHeld(r.Image):
		return Snapshot
	case r.Image != 0 && r.Image == q.throttle.image && r.MergeBytes > 0 && q.throttle.credit <= 0:
		return Merge
	case r.Writes > 0 && q.pace.holdsBack(now):
		return Disk
	case l.class >= largeClass && q.large.holdsBack(now):
		return Replica
	case l.class == smallClass && q.hasUsedShare(l, now):
		return Share
	case l.class == largeClass && q.large.isFull(), q.bytes > 0 && q.bytes+r.Bytes > q.limitBytes:
		return LogBusy
	case l.class == stagedClass && q.bytes > 0 && q.bytes+r.Bytes > q.limitBytes/4*3: // the others must find space
		return LogBusy
	}
	return Admitted
}

func (q *Queue) start(l *line, r Request, now time.Time) Ticket {
	l.inFlight++
	q.bytes += r.Bytes
	t := Ticket{line: l, bytes: r.Bytes, since: now, load: l.inFlight, alone: q.count.Add(1) == 1, isWrite: r.MergeBytes > 0}
	if l.class == largeClass {
		q.large.number++
		q.large.bytes += r.Bytes
		t.load = q.large.bytes
	}
	if l.class >= largeClass {
		q.chargeLarge(r.Bytes, now)
	}
	if l.class == stagedClass && l.inFlight > largeLeast {
		q.large.waitedAt = now
	}
	if r.Image == q.throttle.image {
		q.throttle.credit -= r.MergeBytes
	}
	if r.Writes > 0 {
		q.charge(r, now)
	}
	return t
}

func (q *Queue) finish(t Ticket) {
	t.line.inFlight--
	q.bytes -= t.bytes
	q.count.Add(-1)
	if t.line.class == largeClass {
		q.large.number--
		q.large.bytes -= t.bytes
	}
	q.noteFinished(t.line.image)
	q.dropIfIdle(t.line)
}

// admitWaiters starts all operations that may start. A line that has had its turn moves to the end.
func (q *Queue) admitWaiters(now time.Time) {
	for i := 0; i < len(q.turns); {
		l := q.turns[i]
		w := l.waiters[0]
		if q.reasonFor(l, w.Request, now) != Admitted {
			i++ // starting others removes no reason
			continue
		}
		l.waiters[0], l.waiters = nil, l.waiters[1:]
		if q.turns = slices.Delete(q.turns, i, i+1); len(l.waiters) > 0 {
			q.turns = append(q.turns, l)
		}
		w.admitted <- q.start(l, w.Request, now)
	}
}

// InFlight returns the number of operations in flight. It takes no lock.
func (q *Queue) InFlight() int64 { return q.count.Load() }

// Bytes returns their total size.
func (q *Queue) Bytes() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.bytes
}

// Wait describes the operations of an image that wait for one reason.
type Wait struct {
	Image    volume.FileID
	Reason   Reason
	Requests int
	Oldest   time.Duration
}

// Waits returns the operations that wait now, sorted by image and reason.
func (q *Queue) Waits() (waits []Wait) {
	now, found := time.Now(), map[Wait]Wait{}
	add := func(first *waiter, reason Reason, requests int) {
		key := Wait{Image: first.Image, Reason: reason}
		found[key] = Wait{first.Image, reason, found[key].Requests + requests, max(found[key].Oldest, now.Sub(first.since))}
	}
	q.mu.Lock()
	for _, l := range q.turns {
		// A share ends with time, and the next Done acts on that.
		add(l.waiters[0], cmp.Or(q.reasonFor(l, l.waiters[0].Request, now), Share), len(l.waiters))
	}
	for w, reason := range q.stopped {
		add(w, reason, 1)
	}
	q.mu.Unlock()
	for _, w := range found {
		waits = append(waits, w)
	}
	slices.SortFunc(waits, func(a, b Wait) int { return cmp.Or(cmp.Compare(a.Image, b.Image), cmp.Compare(a.Reason, b.Reason)) })
	return waits
}
