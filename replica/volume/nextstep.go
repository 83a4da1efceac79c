package volume

import (
	"errors"
	"maps"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// This file plans garbage collection on the primary. garbage.go applies its steps.

// GCTask is a layer whose space is to be reclaimed.
type GCTask struct {
	// Layer is the layer to be removed or trimmed, or the upper one of a merge.
	Layer ObjectID
	// Image is the file that has the layer as its top, or 0. Writes to that file add to the task.
	Image FileID
	// Bytes is the amount of data that a merge has yet to move, and Extents the number of its steps.
	Bytes   uint64
	Extents int
	// Local is set by the caller of GCSteps. It allows LocalMerge, unless the layer is a file's top.
	Local bool

	kind gcKind
}

type gcKind uint8

const (
	gcRemove gcKind = iota // nothing uses the layer
	gcMerge                // the layer below it has no other user
	gcTrim                 // it is not visible itself, and several layers are above it
)

// gcProgress is how far the tasks have come. One goroutine changes it, with Volume.mu held for reading.
type gcProgress struct {
	merges map[ObjectID]uint32 // the extent that is moved next
	trims  map[ObjectID]trimProgress
}

type trimProgress struct {
	letGo uint64 // table.letGo when this pass began
	block uint64 // the next one to examine
	done  bool
}

func (l *layer) canMerge() bool { return l.users > 0 && l.below != nil && l.below.users == 1 }

// GCTasks returns the tasks that can be worked on now, in no particular order. It takes time in
// proportion to the number of layers. One goroutine calls it and GCSteps.
func (v *Volume) GCTasks() (tasks []GCTask) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	t := &v.table
	maps.DeleteFunc(v.gc.merges, func(id ObjectID, _ uint32) bool { return t.layers[id] == nil })
	maps.DeleteFunc(v.gc.trims, func(id ObjectID, p trimProgress) bool { return t.layers[id] == nil || p.done && p.letGo != t.letGo })
	var removals []GCTask
	for _, l := range t.order {
		if l.users == 0 {
			removals = append(removals, GCTask{Layer: l.id, kind: gcRemove})
		}
		if l.canMerge() && !l.below.canMerge() { // a chain is merged from the bottom, so that data moves once
			tasks = append(tasks, l.mergeTask())
		}
		if l.users > 1 && !l.isVisible() && !v.gc.trims[l.id].done {
			tasks = append(tasks, GCTask{Layer: l.id, kind: gcTrim})
		}
	}
	if len(removals) > 0 {
		return removals // they are quick, and may make other tasks needless
	}
	return tasks
}

func (l *layer) mergeTask() GCTask {
	task := GCTask{Layer: l.id, kind: gcMerge, Bytes: l.ext.Blocks * disk.BlockBytes}
	if l.file != nil { // only then is the exact number needed
		task.Image, task.Extents = l.file.id, max(l.ext.CountInUse(), l.zeros.CountInUse())
	}
	return task
}

// GCBacklog returns the number of layers that wait to be merged or removed, and the bytes that the
// merges have to move.
func (v *Volume) GCBacklog() (layers int, bytes uint64) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	for _, l := range v.table.order {
		if l.canMerge() {
			layers, bytes = layers+1, bytes+l.ext.Blocks*disk.BlockBytes
		} else if l.users == 0 {
			layers++
		}
	}
	return layers, bytes
}

// ErrUnverified means that a merge has to wait for a verification, because some of its data has no
// checksums. That data may be damaged here, and a merge would copy it to all replicas.
var ErrUnverified = errors.New("some of the data has no checksums yet")

// GCSteps returns the next steps of a task, as operations to propose in order. It stops after
// most extents, or when their data has reached maxBytes. It returns none if the task is finished or
// has ceased to exist. A result of ENOTSYNC only means that the file was written to meanwhile.
// Errors are ErrUnverified and those of Prepare.
func (v *Volume) GCSteps(task GCTask, most int, maxBytes uint64) ([]*Op, error) {
	switch task.kind {
	case gcMerge:
		return v.mergeSteps(task.Layer, task.Local && task.Image == 0, most, maxBytes)
	case gcTrim:
		return v.trimSteps(task.Layer), nil
	}
	return []*Op{{Kind: FreeLayer, File: task.Layer}}, nil
}

// NextGCStep returns the next step of any task, or nil if there is none for now. It is GCTasks and
// GCSteps for a caller that needs neither batches nor fairness.
func (v *Volume) NextGCStep() (*Op, error) {
	for _, task := range v.GCTasks() {
		ops, err := v.GCSteps(task, 1, 1)
		if err != nil && !errors.Is(err, ErrUnverified) {
			return nil, err
		}
		if len(ops) > 0 {
			return ops[0], nil
		}
	}
	return nil, nil
}

// trimSteps looks for the next blocks of a layer that no file or snapshot shows.
func (v *Volume) trimSteps(id ObjectID) []*Op {
	for {
		v.mu.RLock()
		l := v.table.layers[id]
		p, begun := v.gc.trims[id]
		if l == nil || l.isVisible() || p.done {
			v.mu.RUnlock()
			return nil
		}
		if !begun {
			p.letGo = v.table.letGo
		}
		runs, next := unseen(l, p.block, 1)
		if p.block, p.done = next, next == 0; len(runs) > 0 {
			p.block, p.done = runs[0].first, false
		}
		v.gc.trims = setKey(v.gc.trims, id, p)
		v.mu.RUnlock()
		if len(runs) > 0 {
			return []*Op{{Kind: FreeLayer, File: id, Offset: p.block * disk.BlockBytes}}
		}
	}
}

func setKey[V any](m map[ObjectID]V, id ObjectID, value V) map[ObjectID]V {
	if m == nil {
		m = map[ObjectID]V{}
	}
	m[id] = value
	return m
}

// mergeSteps plans the next steps of a merge. It takes the extents in turn, so one that a guest
// writes to all the time holds up no others.
func (v *Volume) mergeSteps(id ObjectID, local bool, most int, maxBytes uint64) (ops []*Op, err error) {
	v.mu.RLock()
	up := v.table.layers[id]
	if up == nil || !up.canMerge() {
		v.mu.RUnlock()
		return nil, nil
	}
	// Which kind of step a Merge is depends on the table when it is applied, so any of them may turn
	// out to be the last. That gives a file's top the lower layer's moved, and an older value would
	// admit a Fill that was read before a rollback (layer.complete). A FreeLayer that frees nothing
	// raises it first, and does so on replicas of every version alike.
	raise := up.file != nil && up.below.below != nil
	first := up.firstToMove(v.gc.merges[id])
	if first == extent.MaxCount {
		first = up.firstToMove(0)
	}
	onlyTable := first == extent.MaxCount || up.reach < wholeReach
	if raise && (most > 1 || first == extent.MaxCount && up.below.moved < up.moved) {
		ops = append(ops, &Op{Kind: FreeLayer, File: up.below.id, Offset: MaxFileBytes})
	}
	v.mu.RUnlock()
	if onlyTable {
		return append(ops, &Op{Kind: Merge, File: id, Data: make([]byte, extent.BitmapBytes)}), nil
	}

	if local {
		defer v.objects.HoldWriteback()()
	}
	moves, bytes := 0, uint64(0)
	for num := first; moves < most && bytes < maxBytes; moves++ {
		op, err := v.moveStep(id, num)
		if err != nil && moves == 0 {
			return nil, err
		}
		if err != nil { // the next call begins there
			v.mu.RLock()
			v.gc.merges[id] = num
			v.mu.RUnlock()
			break
		}
		if op == nil {
			break
		}
		if bytes += uint64(len(op.Data)); local && op.MergedBytes() > 0 {
			op.makeLocal()
		}
		ops = append(ops, op)
		num = uint32(op.Offset/ExtentBytes) + 1
	}
	return ops, nil
}

// moveStep returns the Merge for the first extent from num on that a layer has anything of, or nil.
func (v *Volume) moveStep(id ObjectID, num uint32) (op *Op, err error) {
	var e extent.Extent
	err = v.readStable(func() (parts []part) {
		up := v.table.layers[id]
		if op = nil; up == nil {
			return nil
		}
		if e = up.ext.Find(up.firstToMove(num)); !e.Exists {
			return nil
		}
		v.gc.merges = setKey(v.gc.merges, id, e.Num+1)
		op = &Op{Kind: Merge, File: id, Offset: e.Offset(), Verifier: v.applied}
		op.Data = e.Bits.Append(make([]byte, 0, extent.BitmapBytes+e.Bytes()))[:extent.BitmapBytes+e.Bytes()]
		_ = e.Bits.Runs(func(from, n uint64, allocated bool) error {
			if allocated {
				parts = append(parts, part{op.Offset + from, op.Offset + from + n, up, up.id, up.frees})
			}
			return nil
		})
		return parts
	}, func(parts []part, check bool) (*part, error) {
		return v.readParts(parts, op.Data[extent.BitmapBytes:], check)
	})
	if err != nil {
		return nil, err
	}
	if op == nil || e.Blocks == 0 {
		return op, nil
	}
	if known, err := v.objects.AllSummed(id, e.Num, e.Bits); err != nil {
		return nil, v.failRead(err)
	} else if !known {
		return nil, ErrUnverified
	}
	return op, nil
}

// firstToMove returns the first extent from num on in which the layer has data or zeros. An extent
// with zeros also exists in ext.
func (l *layer) firstToMove(num uint32) uint32 {
	return min(l.ext.FirstInUse(num), l.zeros.FirstInUse(num))
}

// splitMerge returns the blocks that a Merge or LocalMerge moves, and their bytes or checksums.
func splitMerge(op *Op) (which extent.Bitmap, payload []byte, ok bool) {
	d, perBlock := wire.Decoder{Data: op.Data}, disk.BlockBytes
	if op.Kind == LocalMerge {
		perBlock = object.SumBytes
	}
	which = extent.ReadBitmap(&d)
	payload = d.Bytes(which.Count() * perBlock)
	return which, payload, d.Done("") == nil
}

// MergedBytes returns the size of the blocks that a Merge or LocalMerge moves.
func (op *Op) MergedBytes() uint64 {
	which, _, _ := splitMerge(op)
	return uint64(which.Count()) * disk.BlockBytes
}
