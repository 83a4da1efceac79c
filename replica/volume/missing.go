package volume

import (
	"context"
	"fmt"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// missingExtents is the set of extents whose data a resync has yet to fetch. Their objects may hold
// anything there. The set is saved with every checkpoint, so a resync continues after a restart. A
// replica with missing extents is called incomplete. The set is changed with applyMu and mu held.
type missingExtents struct {
	objects map[ObjectID]*missingObject
	order   []ObjectID // in which they are fetched; may name objects that are done
	bytes   uint64     // the sum over objects
}

type missingObject struct {
	// extents is used as a plain set of numbers: its "block" n stands for extent n of the object.
	extents extent.Map
	bytes   uint64 // allocated in those extents; an estimate, because entries change them
}

func (m *missingExtents) empty() bool { return len(m.objects) == 0 }

func (m *missingExtents) has(id ObjectID, num uint32) bool {
	o := m.objects[id]
	return o != nil && o.extents.Allocated(uint64(num))
}

func (m *missingExtents) object(id ObjectID) *missingObject {
	if m.objects[id] == nil {
		if m.objects == nil {
			m.objects = map[ObjectID]*missingObject{}
		}
		m.objects[id], m.order = &missingObject{}, append(m.order, id)
	}
	return m.objects[id]
}

func (m *missingExtents) add(id ObjectID, num uint32, bytes uint64) {
	o := m.object(id)
	o.extents.Set(uint64(num), uint64(num)+1, true, 0)
	o.bytes += bytes
	m.bytes += bytes
}

func (m *missingExtents) remove(id ObjectID, num uint32, bytes uint64) {
	o := m.objects[id]
	o.extents.Free(uint64(num), uint64(num)+1)
	bytes = min(bytes, o.bytes)
	o.bytes -= bytes
	if m.bytes -= bytes; o.extents.Blocks == 0 {
		m.removeObject(id)
	}
}

func (m *missingExtents) removeObject(id ObjectID) {
	m.bytes -= m.objects[id].bytes
	if delete(m.objects, id); m.empty() {
		*m = missingExtents{}
	}
}

// numbers iterates over the numbers of the missing extents, in ascending order.
func (o *missingObject) numbers(yield func(uint32) bool) {
	for first, end := o.extents.Next(0); first < end; first, end = o.extents.Next(end) {
		for num := first; num < end; num++ {
			if !yield(uint32(num)) {
				return
			}
		}
	}
}

func (m *missingExtents) freeze() (maps []frozenMap) {
	for id, o := range m.objects {
		maps = append(maps, frozenMap{key: mapKey{id, missingMap}, x: o.extents.Freeze()})
	}
	return maps
}

// load restores the set from the maps of a checkpoint, whose table is t.
func (m *missingExtents) load(maps map[mapKey]*extent.Map, t *table) {
	for _, key := range sortedMapKeys(maps) {
		if x := t.object(key.id); key.kind == missingMap && x != nil && maps[key].Blocks > 0 {
			o := m.object(key.id)
			o.extents = maps[key].Freeze()
			for num := range o.numbers {
				o.bytes += uint64(x.Find(num).Blocks) * disk.BlockBytes
			}
			m.bytes += o.bytes
		}
	}
}

// noteMissing adds the extents of a write whose data is not available. Called by Apply.
func (v *Volume) noteMissing(id ObjectID, pieces []piece) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, p := range pieces {
		_ = object.EachExtent(int64(p.off), int64(p.end), func(num uint32, at, stop int64) error {
			v.missing.add(id, num, uint64(stop-at))
			return nil
		})
	}
}

// dropDoneObjects removes the objects at the head of the order that are complete or no longer exist.
// Called with applyMu held.
func (v *Volume) dropDoneObjects() {
	v.mu.Lock()
	defer v.mu.Unlock()
	for m := &v.missing; len(m.order) > 0; {
		id := m.order[0]
		if m.objects[id] != nil && v.table.object(id) != nil {
			return
		}
		if m.order = m.order[1:]; m.objects[id] != nil {
			m.removeObject(id)
		}
	}
}

// Missing reports whether a resync has yet to fetch some of the replica's data, and about how many
// bytes that is.
func (v *Volume) Missing() (bytes uint64, incomplete bool) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return v.missing.bytes, !v.missing.empty()
}

// AbandonResync gives up on the data that a resync has not fetched, for a forced recovery. Those
// extents keep whatever their objects hold, and read as zeros where that is nothing. It returns once
// that is durable.
func (v *Volume) AbandonResync(ctx context.Context) error {
	if err := v.forgetMissing(); err != nil {
		return v.fail(fmt.Errorf("give up the resync: %w", err))
	}
	_, err := v.Checkpoint(ctx)
	return err
}

func (v *Volume) forgetMissing() error {
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	for row := range v.table.rows(0) {
		if err := v.coverAllocated(row.id); err != nil {
			return err
		}
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	v.missing = missingExtents{}
	return nil
}

// coverAllocated makes an object reach past its last allocated block, so that reads do not take it
// for truncated. Called with applyMu held.
func (v *Volume) coverAllocated(id ObjectID) error {
	x := v.table.object(id)
	if x == nil || x.Blocks == 0 {
		return nil
	}
	return v.objects.Change(id, 0, 0, true, func(f *object.File) error { return f.Cover(int64(x.End())) })
}
