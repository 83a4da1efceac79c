package volume

import (
	"context"
	"math"
	"sync/atomic"

	"trinas/replica/disk"
)

// A write has to read what it changes only in part: Apply needs the rest of a block for its checksum, and
// ZFS needs the rest of a record. Entries are applied one at a time, so each write would wait for the
// reads of all earlier ones. Those reads are therefore made ahead, in parallel. They only fill caches.
//
// NoteEntries starts them, so that they overlap with the log's sync. Prefetch starts them for the other entries:
// those of a replay or a resync, and those that were logged far ahead of Apply or before their object was open.
//
// Records are only requested, and not awaited. A short blocking system call keeps its processor in Go's
// scheduler, so many of them would run only GOMAXPROCS at a time, and hold up all other goroutines.

const (
	prefetchers = 4
	// PrefetchEntries is how far the reads may be ahead of Apply, so that their data is still cached then.
	PrefetchEntries = 256
	maxPrefetches   = 2 * PrefetchEntries // that wait; further ones are dropped
)

// prefetcher holds the reads that are to be made ahead of Apply.
type prefetcher struct {
	queue     chan prefetch
	unitBytes uint64 // of a record on ZFS, and otherwise of a block

	plannedFrom, plannedTo atomic.Uint64 // NoteEntries has started the reads of the entries with these indexes
}

func (p *prefetcher) init(fsys disk.FS) {
	space, _ := fsys.Space() // a failure only costs speed
	p.unitBytes = max(space.RecordBytes, disk.BlockBytes)
	p.queue = make(chan prefetch, maxPrefetches)
	p.plannedFrom.Store(math.MaxUint64)
}

// prefetch names a byte of an object.
type prefetch struct {
	id    ObjectID
	off   uint64
	block bool // its block and checksum are needed, and not only its record
}

// Prefetch starts the reads that an entry needs, unless NoteEntries has. The caller of Apply calls it up to
// PrefetchEntries ahead. It is optional, and never waits for the disk.
func (v *Volume) Prefetch(e Entry) {
	planned := v.prefetcher.plannedFrom.Load() <= e.Index && e.Index <= v.prefetcher.plannedTo.Load()
	if planned || PeekKind(e.Data) != Write || IsIndirectEntry(e.Data) {
		return
	}
	var op Op
	if op.Decode(e.Data) == nil {
		v.prefetchEdges(&op)
	}
}

// prefetchPlanned is NoteEntries's part, for a write at index.
func (v *Volume) prefetchPlanned(op *Op, index, applied uint64) {
	from := &v.prefetcher.plannedFrom
	if index > applied+PrefetchEntries || !v.prefetchEdges(op) {
		from.Store(math.MaxUint64)
		return
	}
	if index < from.Load() {
		from.Store(index)
	}
	v.prefetcher.plannedTo.Store(index)
}

// prefetchEdges queues the blocks and records that a write covers in part. It returns false if it is too
// early for that, because Apply has yet to open the object.
func (v *Volume) prefetchEdges(op *Op) bool {
	unit := v.prefetcher.unitBytes
	if (op.Offset|op.end())%unit == 0 || len(op.Data) == 0 || !v.objects.HasBackground() {
		return true
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	in, e := v.table.find(op.File, op.Gen)
	if e != OK || op.Offset > MaxFileBytes || !v.objects.IsOpen(in.object()) {
		return false
	}
	for i, at := range [...]uint64{op.Offset, op.end()} {
		// Both edges may split the same block or record, which is then read once.
		splits := func(size uint64) bool { return at%size != 0 && (i == 0 || op.Offset <= at-at%size) }
		block := splits(disk.BlockBytes) && in.blocks().Allocated(at/disk.BlockBytes) && !v.objects.WasRecentlyUsed(in.object(), at)
		// A record is read even if the table has a hole there. In a replay, the object is newer than the table.
		if block || unit > disk.BlockBytes && splits(unit) {
			select {
			case v.prefetcher.queue <- prefetch{in.object(), at, block}:
			default:
			}
		}
	}
	return true
}

func (v *Volume) prefetchLoop(ctx context.Context) error {
	for {
		select {
		case p := <-v.prefetcher.queue:
			if p.block {
				v.objects.Prefetch(p.id, p.off)
			} else {
				v.objects.PrefetchRecord(p.id, p.off)
			}
		case <-ctx.Done():
			return nil
		}
	}
}
