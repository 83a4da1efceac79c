package request

import (
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/volume"
)

// Blocked tracks the files for which local requests are waiting because they found no
// primary. A request that names a file in a directory is recorded under the directory. A request
// whose client was told to retry later counts for another waitingKept, because the client does
// retry. The callers bound the number of waiting requests, and maxSentAway bounds the rejected ones
// in each volume.
type Blocked struct {
	mu sync.Mutex
	by map[volume.ID]map[volume.FileID]*waiter
}

type waiter struct {
	requests int
	// sentAway is when the last request ended without being executed, on the node's clock. It is 0
	// if none did.
	sentAway time.Duration
}

const (
	waitingKept = 10 * time.Second // twice the Linux client's delay after NFS3ERR_JUKEBOX
	maxSentAway = 4096
)

// Enter records that a request waits for a file.
func (w *Blocked) Enter(vol volume.ID, file volume.FileID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.by == nil {
		w.by = map[volume.ID]map[volume.FileID]*waiter{}
	}
	if w.by[vol] == nil {
		w.by[vol] = map[volume.FileID]*waiter{}
	}
	if w.by[vol][file] == nil {
		w.by[vol][file] = new(waiter)
	}
	w.by[vol][file].requests++
}

// Leave undoes Enter, after the request was executed (executed) or rejected.
func (w *Blocked) Leave(vol volume.ID, file volume.FileID, executed bool, now time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	files := w.by[vol]
	f := files[file]
	f.requests--
	switch {
	case executed:
		f.sentAway = 0
	case len(files) <= maxSentAway:
		f.sentAway = max(now, 1)
	}
	w.drop(vol, file, now)
}

// drop forgets a file if no request waits for it any longer.
func (w *Blocked) drop(vol volume.ID, file volume.FileID, now time.Duration) {
	f := w.by[vol][file]
	if f.requests > 0 || f.sentAway > 0 && now-f.sentAway < waitingKept {
		return
	}
	if delete(w.by[vol], file); len(w.by[vol]) == 0 {
		delete(w.by, vol)
	}
}

// Files returns the files of a volume that requests wait for, in ascending order.
func (w *Blocked) Files(vol volume.ID, now time.Duration) []volume.FileID {
	w.mu.Lock()
	defer w.mu.Unlock()
	for id := range w.by[vol] {
		w.drop(vol, id, now)
	}
	return slices.Sorted(maps.Keys(w.by[vol]))
}
