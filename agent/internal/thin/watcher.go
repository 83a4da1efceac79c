package thin

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/disk"
)

const (
	queryEvery = time.Second
	findEvery  = 30 * time.Second
	// firstWait is how long callers wait for a file system's first status. They never wait for a later one.
	firstWait = time.Second
	// staleAfter is how long a status stays current without a newer one. It outlasts a restart of the helper.
	staleAfter = 10 * time.Second
	// forgetAfter is how long an unused file system is remembered.
	forgetAfter = time.Minute
)

// Watcher follows the thin pools below the file systems in use. It works only when it is called, with at
// most one query in flight for each file system. A query that hangs is left behind.
type Watcher struct {
	root      string
	query     func(device string) (Status, error)
	writeBack func(dir string)

	mu      sync.Mutex
	watched map[uint64]*watch // by disk.Space.Device
}

// watch is the state of one file system. Watcher.mu guards it.
type watch struct {
	stack        Stack
	pools        []pool // never changed in place
	freeBytes    uint64 // of the file system, at its last use
	settledBytes uint64 // its free space without the data that the pools' last status lacks

	foundAt, usedAt, askedAt time.Time
	unansweredSince          time.Time // zero if the last query has succeeded
	busy, writesBack         bool
	ready                    chan struct{} // closed after the first query, or after firstWait
	setReady                 func()
}

// NewWatcher returns a Watcher that calls query, which is Query or a way to have root call that. root is /
// except in tests.
func NewWatcher(root string, query func(device string) (Status, error)) *Watcher {
	return &Watcher{root: root, query: query, writeBack: writeBack, watched: map[uint64]*watch{}}
}

// Over returns a real directory tree with a Space that respects the thin pools below it.
func (w *Watcher) Over(tree disk.FS) disk.FS { return limited{tree, w} }

type limited struct {
	disk.FS
	w *Watcher
}

func (l limited) Sub(dir string) disk.FS { return limited{l.FS.Sub(dir), l.w} }

func (l limited) Space() (disk.Space, error) {
	s, err := l.FS.Space()
	if err != nil {
		return s, err
	}
	f, isDue := l.w.use(s)
	if isDue {
		l.w.find(f, l.Path("."))
	}
	<-f.ready
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	l.w.refresh(f)
	return f.limit(s), nil
}

// use returns the watch of a file system. If isDue is set, the caller must call find.
func (w *Watcher) use(s disk.Space) (f *watch, isDue bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if f = w.watched[s.Device]; f == nil {
		ready := make(chan struct{})
		f = &watch{ready: ready, setReady: sync.OnceFunc(func() { close(ready) })}
		w.watched[s.Device] = f
		time.AfterFunc(firstWait, f.setReady)
	}
	f.usedAt, f.freeBytes = time.Now(), s.FreeBytes
	if isDue = time.Since(f.foundAt) >= findEvery; isDue {
		f.foundAt = f.usedAt
	}
	return f, isDue
}

func (w *Watcher) find(f *watch, dir string) {
	stack, err := Find(w.root, dir)
	w.mu.Lock()
	defer w.mu.Unlock()
	if err != nil { // the directory has just been removed, or its disk fails
		f.foundAt = time.Time{}
		return
	}
	if len(stack.pools) == 0 {
		f.setReady()
	}
	if !slices.Equal(stack.pools, f.stack.pools) {
		f.pools = nil
		for _, device := range stack.pools {
			f.pools = append(f.pools, pool{device: device})
		}
	}
	f.stack = stack
	w.refresh(f)
}

// refresh starts a query if one is due. The caller holds w.mu.
func (w *Watcher) refresh(f *watch) {
	if len(f.pools) == 0 || f.busy || time.Since(f.askedAt) < queryEvery {
		return
	}
	if f.busy, f.askedAt = true, time.Now(); f.unansweredSince.IsZero() {
		f.unansweredSince = f.askedAt
	}
	stack, pools, freeBytes := f.stack, slices.Clone(f.pools), f.freeBytes
	go func() {
		defer f.setReady()
		delayedBlocks, complete := stack.delayedBlocks(), true
		for i := range pools {
			status, err := w.query(pools[i].device)
			if pools[i].err = err; err == nil {
				pools[i].status = &status
			}
			complete = complete && err == nil
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if f.busy = false; !slices.Equal(stack.pools, f.stack.pools) {
			return
		}
		if f.pools = pools; complete {
			f.settledBytes, f.unansweredSince = freeBytes+delayedBlocks*stack.blockBytes, time.Time{}
			w.settle(f, delayedBlocks)
		}
	}()
}

// settle starts a write-back if the delayed blocks might not fit. Scattered blocks take a whole chunk each,
// which only their write-back shows. The caller holds w.mu, and each pool has a status.
func (w *Watcher) settle(f *watch, delayedBlocks uint64) {
	mightFill := func(p pool) bool {
		usable, _ := p.status.usable(delayedBlocks * p.status.ChunkBytes)
		return usable < nearFullBytes
	}
	if delayedBlocks == 0 || f.writesBack || !slices.ContainsFunc(f.pools, mightFill) {
		return
	}
	f.writesBack = true
	dir := f.stack.inside
	go func() {
		w.writeBack(dir)
		w.mu.Lock()
		defer w.mu.Unlock()
		f.writesBack = false
	}()
}

// limit applies the last status, less the file system's growth since then. A pool without any status limits
// nothing, because a full volume deletes its trash and restore points.
func (f *watch) limit(s disk.Space) disk.Space {
	pendingBytes, usedBytes := minus(f.settledBytes, s.FreeBytes), minus(s.TotalBytes, s.FreeBytes+f.stack.reservedBytes)
	for _, p := range f.pools {
		if p.status == nil {
			continue
		}
		usable, exhausted := p.status.usable(pendingBytes)
		if usable < s.FreeBytes {
			s.FreeBytes, s.LimitedBy = usable, "the thin pool "+p.name()
			s.TotalBytes = max(usedBytes+usable, 1) // 0 would mean that it was never measured
		}
		// Overwrites take new chunks too: for checkpoints, and wherever the LV has a snapshot.
		s.CopyOnWrite = s.CopyOnWrite || exhausted
	}
	return s
}

// Verdicts describes each thin pool once, in the order of their names. It never blocks.
func (w *Watcher) Verdicts() (all []Verdict) {
	w.mu.Lock()
	defer w.mu.Unlock()
	byDevice := map[string]Verdict{}
	for _, id := range slices.Sorted(maps.Keys(w.watched)) {
		f, isFull := w.watched[id], false
		w.refresh(f)
		for _, p := range f.pools {
			v := f.judge(p)
			if other, seen := byDevice[p.device]; !seen || v.State > other.State {
				byDevice[p.device] = v
			}
			isFull = isFull || v.State == Full
		}
		if time.Since(f.usedAt) > forgetAfter && !isFull { // a full pool may be why the disk was given up
			delete(w.watched, id)
		}
	}
	for _, device := range slices.Sorted(maps.Keys(byDevice)) {
		all = append(all, byDevice[device])
	}
	return all
}

func (f *watch) judge(p pool) Verdict {
	if p.status != nil && (f.unansweredSince.IsZero() || time.Since(f.unansweredSince) < staleAfter) {
		p.err = nil
	} else if p.err == nil && (f.busy || p.status == nil) {
		p.err = fmt.Errorf("the query of %s gets no answer", p.device)
	}
	return p.judge(f.stack)
}
