package volume

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// mergeSources are the objects from which local merges have copied since the last checkpoint. A replay
// would copy again, so the moved blocks stay on the disk although the table no longer has them. It is
// changed with applyMu and mu held.
type mergeSources struct {
	objects map[ObjectID]*mergeSource
	// movedBytes counts from Open on. A checkpoint covers releasedBytes of them.
	movedBytes, releasedBytes uint64
}

type mergeSource struct {
	last    uint64 // the index of the last LocalMerge
	extents []movedExtent
	removed bool // the table no longer has the object
}

type movedExtent struct {
	num   uint32
	index uint64
}

// punchedExtentBytes is how much an extent must hold to be punched. A file system needs as long for a
// small hole as for a large one, so the others are freed with their object.
const punchedExtentBytes = 128 << 10

func (s *mergeSources) retain(id ObjectID, e *extent.Extent, index uint64) {
	source := s.objects[id]
	if source == nil {
		source = &mergeSource{}
		s.objects = setKey(s.objects, id, source)
	}
	source.last, s.movedBytes = index, s.movedBytes+e.Bytes()
	if e.Bytes() >= punchedExtentBytes {
		source.extents = append(source.extents, movedExtent{e.Num, index})
	}
}

// RetainedBytes returns how much local merges have moved since the last checkpoint. That space is free
// by the table, and not yet on the disk.
func (v *Volume) RetainedBytes() uint64 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.sources.movedBytes - v.sources.releasedBytes
}

// deferRemoval reports whether an object that the table has dropped is a source. releaseSources then
// removes it. It needs applyMu.
func (v *Volume) deferRemoval(id ObjectID) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	source := v.sources.objects[id]
	if source != nil {
		source.removed = true
	}
	return source != nil
}

// releaseSources frees what the durable checkpoint at index no longer needs. movedBytes is that of the
// checkpoint's time. The caller holds the gate.
func (v *Volume) releaseSources(index, movedBytes uint64) error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.tidy(); err != nil {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(v.sources.objects)) {
		if err := v.releaseSource(id, index); err != nil {
			return fmt.Errorf("free the merged blocks of object %s: %w", v.fs.Path(object.Path(id)), err)
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.sources.releasedBytes = movedBytes
	return nil
}

func (v *Volume) releaseSource(id ObjectID, index uint64) error {
	source, x := v.sources.objects[id], v.table.object(id)
	var runs []span
	v.mu.Lock()
	for ; len(source.extents) > 0 && source.extents[0].index <= index; source.extents = source.extents[1:] {
		num := source.extents[0].num
		switch first := uint64(num) * extent.Blocks; {
		case x != nil && x.Find(num).Blocks > 0:
		case len(runs) > 0 && runs[len(runs)-1].end == first:
			runs[len(runs)-1].end += extent.Blocks
		default:
			runs = append(runs, span{first, first + extent.Blocks})
		}
	}
	if source.last <= index {
		delete(v.sources.objects, id)
	}
	v.mu.Unlock()
	if source.last <= index && source.removed {
		v.comparison.leave(id, 0, MaxFileBytes)
		return v.objects.Remove(id)
	}
	return v.punch(id, runs)
}

// isDrained reports whether an extent is empty, in a layer that is being merged. Its object may still
// hold the moved blocks there. It needs applyMu or mu.
func (t *table) isDrained(id ObjectID, e *extent.Extent) bool {
	l := t.layers[id]
	return e.Blocks == 0 && l != nil && l.isMergeSource()
}

// isMergeSource reports whether local merges may copy from the layer.
func (l *layer) isMergeSource() bool { return l.file == nil && l.below != nil && l.below.users == 1 }

// removeOrphans removes the sources that a crash has left between a checkpoint and releaseSources.
func (v *Volume) removeOrphans(ctx context.Context) error {
	ids, err := v.objects.List()
	if err != nil {
		v.opt.Log.Debug("cannot look for objects that no file uses", "volume", v.info.Name, "err", err)
		return nil // the next start tries again
	}
	// A file's own object is never a source, and a newer one may wait for its entry.
	ids = slices.DeleteFunc(ids, func(id ObjectID) bool { return uint64(id) == objectIndex(id) || objectIndex(id) > v.openedAt })
	for _, id := range ids {
		if err := v.removeIfOrphan(ctx, id); err != nil && ctx.Err() == nil {
			return fmt.Errorf("remove object %s: %w", v.fs.Path(object.Path(id)), err)
		}
	}
	return nil
}

func (v *Volume) removeIfOrphan(ctx context.Context, id ObjectID) error {
	isOrphan := func() bool {
		v.mu.RLock()
		defer v.mu.RUnlock()
		return v.table.object(id) == nil && v.sources.objects[id] == nil
	}
	if !isOrphan() {
		return nil
	}
	if err := v.awaitGate(ctx); err != nil {
		return err
	}
	defer v.end()
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if !isOrphan() {
		return nil
	}
	return v.objects.Remove(id)
}
