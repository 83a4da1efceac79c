package object

import (
	"context"
	"fmt"
	"io"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
)

// The file system frees the blocks of an unlinked file when its last descriptor is closed. So Apply
// keeps a large object open while it unlinks it, which is quick. The background goroutine then
// truncates it in steps. If the process ends before that, the kernel frees the rest.

// maxRemoved bounds the unlinked files that are kept open. Beyond it, Apply waits for the file system.
const maxRemoved = 1024

// freeingQueue is the work of FreeLoop.
type freeingQueue struct {
	running atomic.Bool   // RunBackground is
	due     chan struct{} // 1 buffered

	mu      sync.Mutex // guards below; not held across I/O
	objects []ID       // with pending punches
	removed []removedFile
}

type removedFile struct {
	file      disk.File
	sizeBytes int64
}

func (q *freeingQueue) addObject(id ID) {
	q.mu.Lock()
	if !slices.Contains(q.objects, id) {
		q.objects = append(q.objects, id)
	}
	q.mu.Unlock()
	wake(q.due)
}

func (q *freeingQueue) takeRemoved() (files []io.Closer) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, r := range q.removed {
		files = append(files, r.file)
	}
	q.removed = nil
	return files
}

// holdLarge opens an object that is about to be removed, and its file of checksums, if they are
// large enough to take long to free. It ignores errors, which the removal will meet too.
func (s *Store) holdLarge(id ID) (held []removedFile) {
	q := &s.freeing
	q.mu.Lock()
	full := len(q.removed) >= maxRemoved
	q.mu.Unlock()
	if full || !q.running.Load() {
		return nil
	}
	for _, path := range []string{Path(id), s.sums.path(id)} {
		info, err := s.fs.Stat(path)
		if err != nil || info.AllocatedBytes <= minFreeStep {
			break
		}
		if file, err := s.fs.Open(path, disk.ReadWrite); err == nil {
			held = append(held, removedFile{file, info.SizeBytes})
		}
	}
	return held
}

// freeSoon passes the result of holdLarge to FreeLoop if the files were unlinked, and else closes them.
func (s *Store) freeSoon(held []removedFile, unlinked bool) {
	if !unlinked || len(held) == 0 {
		for _, r := range held {
			_ = r.file.Close() // nothing was written to it
		}
		return
	}
	q := &s.freeing
	q.mu.Lock()
	q.removed = append(q.removed, held...)
	q.mu.Unlock()
	wake(q.due)
}

// FreeLoop frees blocks until ctx ends. It adapts the size of its steps so that each takes a few
// milliseconds, and leaves the disk alone for half of the time.
func (s *Store) FreeLoop(ctx context.Context) error {
	const stepTime = 4 * time.Millisecond
	step, busy := uint64(minFreeStep), time.Duration(0)
	for {
		began := time.Now()
		more, err := s.FreeStep(step)
		if err != nil {
			return err
		}
		took := time.Since(began)
		if took > stepTime {
			step = max(step/2, minFreeStep)
		} else if more && took < stepTime/4 {
			step = min(step*2, maxFreeStep)
		}
		var pause <-chan time.Time
		var due chan struct{}
		switch busy += took; {
		case !more:
			due, busy = s.freeing.due, 0
		case busy >= stepTime:
			pause, busy = time.After(busy), 0
		case ctx.Err() == nil:
			continue
		}
		select {
		case <-pause:
		case <-due:
		case <-ctx.Done():
			return nil
		}
	}
}

// FreeStep frees up to stepBytes of one removed file, and as much of one object's pending punches.
// It reports whether there was any work.
func (s *Store) FreeStep(stepBytes uint64) (worked bool, err error) {
	q := &s.freeing
	q.mu.Lock()
	var id ID
	var removed *removedFile
	if len(q.objects) > 0 {
		id, q.objects = q.objects[0], q.objects[1:]
	}
	if len(q.removed) > 0 {
		removed = new(q.removed[0])
	}
	q.mu.Unlock()
	if removed != nil {
		s.shrinkRemoved(removed, stepBytes)
	}
	if o := s.acquireOpen(id); o != nil {
		defer s.Release(o)
		if _, err := o.File.punchStep(stepBytes, math.MaxUint64); err != nil {
			return true, fmt.Errorf("free blocks of object %s: %w", s.fs.Path(Path(id)), err)
		}
		if o.File.punches.count.Load() > 0 {
			q.addObject(id)
		}
	}
	return id != 0 || removed != nil, nil
}

// shrinkRemoved truncates the first removed file by one step, and closes it once it is small.
func (s *Store) shrinkRemoved(r *removedFile, stepBytes uint64) {
	r.sizeBytes -= int64(stepBytes)
	done := r.sizeBytes <= 0 || r.file.Truncate(r.sizeBytes) != nil // closing frees the rest
	q := &s.freeing
	q.mu.Lock()
	if q.removed[0] = *r; done {
		q.removed = q.removed[1:]
	}
	q.mu.Unlock()
	if done {
		_ = r.file.Close() // it is unlinked
	}
}
