package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/overflow"
)

// Checkpoint makes all applied entries durable without the log, so a recovery does not need the entries up to
// the index that it returns. It freezes the table between two entries, which blocks Apply but no queries. It
// then syncs the dirty objects, which WriteBack has mostly written, and writes the table or its changes. It
// returns ErrBusy during another checkpoint, a Flush, or a replacement of the table.
//
// After ctx's error or ErrNoSpace, the last checkpoint stays valid. Any other error is final: the volume is
// broken.
func (v *Volume) Checkpoint(ctx context.Context) (index uint64, err error) {
	if !v.begin() {
		return 0, ErrBusy
	}
	defer v.end()
	if v.Overflow() > 0 {
		return 0, overflow.ErrPending // before the table is encoded in vain
	}
	buf := v.metadataBuffer()
	v.applyMu.Lock()
	began := time.Now()
	if err := v.tidy(); err != nil {
		v.applyMu.Unlock()
		return 0, err
	}
	table, movedBytes := v.freeze(buf), v.sources.movedBytes
	dirty := v.objects.Capture()
	v.checkpointStall.Store(max(v.checkpointStall.Load(), int64(time.Since(began))))
	v.applyMu.Unlock()

	index = table.index
	err = v.objects.Flush(ctx, dirty)
	if err == nil {
		err = v.broken() // a concurrent WriteBack may have failed
	}
	if err == nil {
		err = v.replaceCheckpoint(ctx, table)
	}
	if err == nil {
		err = v.release(index)
	}
	if err == nil && v.RetainedBytes() > 0 {
		err = v.releaseSources(index, movedBytes)
	}
	if err == nil {
		if err = v.saveNote(); disk.IsNoSpace(err) {
			err = nil // the next checkpoint tries again
		}
	}
	if err != nil {
		return 0, v.stopped(ctx, "checkpoint", err)
	}
	return index, nil
}

// Flush syncs the changed objects as a checkpoint does, but does not write the table. It helps when many
// small files are created, whose objects Apply would otherwise sync one after the other
// (Options.DirtyObjects). Errors as with Checkpoint.
func (v *Volume) Flush(ctx context.Context) error {
	if !v.begin() {
		return ErrBusy
	}
	defer v.end()
	v.applyMu.Lock()
	err := v.broken()
	dirty := v.objects.Capture()
	v.applyMu.Unlock()
	if err != nil {
		return err
	}
	if err := v.objects.Flush(ctx, dirty); err != nil {
		return v.stopped(ctx, "flush", err)
	}
	return nil
}

// WriteBack writes the currently dirty data to the disk, spread evenly over the given time. It makes nothing
// durable, but leaves less work for the next checkpoint. An error other than ctx's is final.
func (v *Volume) WriteBack(ctx context.Context, over time.Duration) error {
	if err := v.objects.WriteBack(ctx, over); err != nil {
		return v.stopped(ctx, "write-back", err)
	}
	return nil
}

// WritebackBacklog returns about how long the disk needs for the dirty data, and for one scattered
// write. Both are 0 until WriteBack has measured the disk, or AssumeWriteTime was called.
func (v *Volume) WritebackBacklog() (backlog, perWrite time.Duration) {
	r := v.objects.Backlog()
	return r.Backlog, r.PerSeek
}

// AssumeWriteTime sets the disk's time for one scattered write, until WriteBack has measured it.
func (v *Volume) AssumeWriteTime(perWrite time.Duration) { v.objects.AssumeSpeed(perWrite) }

// WantsFlush reports whether the dirty objects, or the node's open objects, have reached half of their limit.
func (v *Volume) WantsFlush() bool {
	_, dirty, _ := v.objects.Stats()
	return dirty >= (v.opt.DirtyObjects+1)/2 || dirty > 0 && v.opt.Opened.Crowded()
}

// begin takes the gate if it is free. end releases it.
func (v *Volume) begin() bool {
	select {
	case v.gate <- struct{}{}:
		return true
	default:
		return false
	}
}

// awaitGate is like begin, but waits.
func (v *Volume) awaitGate(ctx context.Context) error {
	select {
	case v.gate <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	err := v.broken()
	if err != nil {
		v.end()
	}
	return err
}

func (v *Volume) end() { <-v.gate }

// stopped says why a checkpoint or flush did not happen: because ctx has ended, for lack of space, or permanently.
func (v *Volume) stopped(ctx context.Context, what string, err error) error {
	if errors.Is(err, ErrNoSpace) {
		return err
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%s of volume %q stopped: %w", what, v.info.Name, err)
	}
	return v.fail(fmt.Errorf("%s: %w", what, err))
}

// savedCheckpoint describes the checkpoint on the disk.
type savedCheckpoint struct {
	index uint64
	swept bool // table files that an earlier run has left behind are gone
	files checkpointFiles

	// The remaining fields are zero unless the checkpoint refers to a table file.
	file      tableFile
	table     *savedTable // what the file holds
	baseBytes int64       // the length of its first record
	records   int
}

// Open has to patch the metadata once for each record. These limits keep that to a few seconds.
const (
	maxRecords      = 1440 // a day's checkpoints
	maxPatchedBytes = 8 << 30
)

// rewriteReserveBytes is the free space that must remain beside a second table file.
const rewriteReserveBytes = 512 << 20

// needsRewrite reports whether the next checkpoint should start a new table file. On a nearly full
// disk, it keeps appending instead.
func (v *Volume) needsRewrite() bool {
	s := &v.saved
	if s.table == nil || !v.canAppendToTable() {
		return true
	}
	patched := int64(s.records) * int64(len(s.table.metadata)+len(s.table.smallSums))
	if s.file.length < s.baseBytes+s.baseBytes/2 && s.records < maxRecords && patched < maxPatchedBytes {
		return false
	}
	space, err := v.fs.Space()
	return err == nil && space.FreeBytes > uint64(s.file.length+min(rewriteReserveBytes, 4*s.file.length))
}

// replaceCheckpoint makes a table the checkpoint. The objects must be durable as of its index.
func (v *Volume) replaceCheckpoint(ctx context.Context, table *FrozenTable) error {
	last := v.saved
	whole := len(table.missing) == 0 && !table.isLargerThan(v.opt.WholeTableBytes)
	v.mapMemoryBytes.Store(table.mapMemoryBytes())
	small := v.objects.EncodeSmall(table.index) // before BeforeCheckpoint syncs the names of the files that it lists
	var saveSmall func() error
	if whole { // otherwise the table file holds them
		saveSmall = func() error { return v.saveSmallSums(ctx, table.index, small) }
	}
	if err := v.objects.BeforeCheckpoint(last.index, table.index, saveSmall); err != nil {
		return v.giveUp(table.index, fmt.Errorf("checksums of checkpoint %d: %w", table.index, err))
	}
	next, version, content := savedCheckpoint{}, table.version, []byte(nil)
	if whole {
		content = table.encode()
	} else {
		var err error
		if next, err = v.writeRecord(ctx, table, small); err != nil {
			return v.giveUp(table.index, err)
		}
		version, content = checkpointIncremental, next.file.encode()
	}
	withXXH3 := v.mayHaveXXH3.Load()
	if withXXH3 {
		version += checkpointXXH3
	}
	if err := writeImage(ctx, v.fs, checkpointNew, version, content); err != nil {
		return v.giveUp(table.index, err)
	}
	if err := v.fs.Rename(checkpointNew, checkpointFile); err != nil {
		return v.giveUp(table.index, err)
	}
	if err := v.fs.SyncDir("."); err != nil {
		return err
	}
	v.savedXXH3.Store(withXXH3)
	v.checkpointBytes.Add(uint64(len(content)))
	next.index, next.swept = table.index, true
	v.saved = next
	v.noteCheckpointFiles(content)
	if !last.swept || last.file.generation != next.file.generation {
		if err := next.file.removeOthers(v.fs); err != nil {
			return err
		}
	}
	if table.index == last.index && whole {
		return nil
	}
	return v.objects.AfterCheckpoint(last.index)
}

// saveSmallSums writes the checksums of small objects for the checkpoint at index. The caller syncs their
// directory. If the last checkpoint has the same index, a crash must leave it a whole file.
func (v *Volume) saveSmallSums(ctx context.Context, index uint64, small []byte) error {
	name := object.SmallPath(index)
	if index != v.saved.index {
		return writeImage(ctx, v.fs, name, checkpointVersion, small)
	}
	if err := writeImage(ctx, v.fs, name+".new", checkpointVersion, small); err != nil {
		return err
	}
	return v.fs.Rename(name+".new", name)
}

// writeRecord makes a table durable in a table file, either as a record of changes or as the first
// record of a new file.
func (v *Volume) writeRecord(ctx context.Context, table *FrozenTable, smallSums []byte) (next savedCheckpoint, err error) {
	from := v.saved
	if v.needsRewrite() {
		from = savedCheckpoint{file: tableFile{generation: from.file.generation + 1}, table: &savedTable{}}
	}
	next.table = &savedTable{metadata: table.metadata, smallSums: smallSums, maps: table.mapsByKey()}
	next.file, err = from.file.appendRecord(ctx, v.fs, func(w *recordWriter) { writeChanges(w, from.table, next.table) })
	next.baseBytes, next.records = cmp.Or(from.baseBytes, next.file.length), from.records+1
	v.checkpointBytes.Add(uint64(next.file.length - from.file.length))
	return next, err
}

// giveUp handles an error that occurred before the last checkpoint was touched. If the disk is
// full, it removes what was written in vain and returns ErrNoSpace.
func (v *Volume) giveUp(index uint64, err error) error {
	if !disk.IsNoSpace(err) {
		return err
	}
	names := []string{checkpointNew}
	if index != v.saved.index {
		names = append(names, object.SmallPath(index))
	}
	for _, name := range names {
		if err := v.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := v.saved.file.removeOthers(v.fs); err != nil {
		return err
	}
	return fmt.Errorf("%w: %w", ErrNoSpace, err)
}
