// Package inflight tracks the unanswered requests of a gateway, so that the files they wait for can
// be named. Counters of completed requests cannot do that: a stalled file completes none.
//
// Each pooled call object owns a slot, which it fills while it carries a request. An observer scans
// the slots. It must never make an ordinary request allocate or take a lock.
//
// Floor 2.
package inflight

import (
	"math"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/volume"
)

// Wait describes the unanswered requests for one file.
type Wait struct {
	Volume   volume.ID
	File     volume.FileID
	Requests int
	Oldest   time.Duration // the age of the oldest request
}

const (
	// retryKept is how long a client that was told to retry counts as waiting. It is twice the
	// Linux client's delay after NFS3ERR_JUKEBOX.
	retryKept = 10 * time.Second
	// maxRetries bounds the files whose clients are known to retry.
	maxRetries = 4096
)

// Table holds the slots of one gateway. The zero value is ready. It is safe for concurrent use.
type Table struct {
	hasRetries atomic.Bool // retries is not empty

	mu      sync.Mutex
	slots   map[*Slot]struct{}
	retries map[fileKey]retry
}

type fileKey struct {
	volume volume.ID
	file   volume.FileID
}

// retry is a period in which all requests for a file ended without an outcome.
type retry struct{ first, last time.Time }

// Slot holds one request at a time. Only its owner may call its methods.
type Slot struct {
	epoch        time.Time
	began        atomic.Int64 // nanoseconds since epoch, or idle
	volume, file atomic.Uint64
	_            [16]byte // fills the cache line, which no other request then shares
}

const idle = math.MaxInt64

// NewSlot adds a slot to t. The slot is removed when owner is garbage collected.
func NewSlot[T any](t *Table, owner *T) *Slot {
	s := &Slot{epoch: time.Now()}
	s.End()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.slots == nil {
		t.slots = map[*Slot]struct{}{}
	}
	t.slots[s] = struct{}{}
	runtime.AddCleanup(owner, t.remove, s)
	return s
}

func (t *Table) remove(s *Slot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.slots, s)
}

// Begin records a request for a file. The request arrived at began.
func (s *Slot) Begin(vol volume.ID, file volume.FileID, began time.Time) {
	s.volume.Store(uint64(vol))
	s.file.Store(uint64(file))
	s.began.Store(int64(began.Sub(s.epoch)))
}

// End empties the slot.
func (s *Slot) End() { s.began.Store(idle) }

// read returns the request in the slot. ok is false if there is none, or if it ended meanwhile.
func (s *Slot) read() (key fileKey, began time.Time, ok bool) {
	at := s.began.Load()
	if at == idle {
		return key, began, false
	}
	key = fileKey{volume.ID(s.volume.Load()), volume.FileID(s.file.Load())}
	return key, s.epoch.Add(time.Duration(at)), s.began.Load() == at
}

// Retry records that a request ended at now without an outcome. Its client will send it again, so
// it is still waiting.
func (t *Table) Retry(vol volume.ID, file volume.FileID, began, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	key := fileKey{vol, file}
	r, known := t.retries[key]
	if !known && len(t.retries) >= maxRetries {
		return
	}
	if !known || now.Sub(r.last) > retryKept {
		r.first = began
	}
	if t.retries == nil {
		t.retries = map[fileKey]retry{}
	}
	t.retries[key] = retry{r.first, now}
	t.hasRetries.Store(true)
}

// Answered records that a request for a file had an outcome, which undoes Retry.
func (t *Table) Answered(vol volume.ID, file volume.FileID) {
	// While one volume is down, requests for the others must not queue for the lock. A skipped
	// entry is removed by the next request, or expires.
	if t.hasRetries.Load() && t.mu.TryLock() {
		delete(t.retries, fileKey{vol, file})
		t.mu.Unlock()
	}
}

// Waits returns the files with requests that are at least minAge old at now, in no particular
// order. All of a file's requests that are being retried count as one.
func (t *Table) Waits(now time.Time, minAge time.Duration) []Wait {
	byFile := map[fileKey]Wait{}
	add := func(key fileKey, began time.Time) {
		if age := now.Sub(began); age >= minAge {
			w := byFile[key]
			byFile[key] = Wait{key.volume, key.file, w.Requests + 1, max(w.Oldest, age)}
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for s := range t.slots {
		if key, began, ok := s.read(); ok {
			add(key, began)
		}
	}
	for key, r := range t.retries {
		if now.Sub(r.last) > retryKept {
			delete(t.retries, key)
		} else {
			add(key, r.first)
		}
	}
	t.hasRetries.Store(len(t.retries) > 0)
	out := make([]Wait, 0, len(byFile))
	for _, w := range byFile {
		out = append(out, w)
	}
	return out
}
