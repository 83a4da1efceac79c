package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/readback"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// This file reads back the files that Open needs, and rewrites damaged ones from memory. Objects
// and their checksum files are covered by the comparison of replicas (verify.go).

const (
	// gateWait bounds how long ReadBack waits for a checkpoint or a resync.
	gateWait = 30 * time.Second
	// busyPause is the time between two attempts at the checkpoint that repairs a file.
	busyPause = 100 * time.Millisecond
)

// imageSum identifies the content of a file that writeImage has written.
type imageSum struct {
	fileBytes int64 // 0: there is no such file
	crc       uint32
}

func sumOfImage(image []byte) imageSum {
	chunks := (len(image) + chunkBytes - 1) / chunkBytes
	return imageSum{fileBytes: int64(headBytes + len(image) + 4*chunks), crc: wire.CRC(0, image)}
}

func (s imageSum) compare(fsys disk.FS, name string) error {
	if s.fileBytes == 0 {
		return nil
	}
	b, err := readback.ReadFile(fsys, name, s.fileBytes)
	if err == nil {
		b, err = joinChunks(b)
	}
	if err == nil && sumOfImage(b) != s {
		return readback.ErrDiffers
	}
	return err
}

// checkpointFiles describes the files that belong to the checkpoint on the disk.
type checkpointFiles struct {
	checkpoint   imageSum
	smallSums    imageSum
	hasSumsMark  bool
	tableDamaged bool // nothing may be appended to the table file
}

// noteCheckpointFiles records the files of v.saved, just after they were written or loaded. image
// is the content of the checkpoint file. A checksum file that cannot be read now is not recorded.
func (v *Volume) noteCheckpointFiles(image []byte) {
	files := checkpointFiles{checkpoint: sumOfImage(image)}
	if v.saved.table == nil {
		if b, _, err := readImage(v.fs, object.SmallPath(v.saved.index)); err == nil {
			files.smallSums = sumOfImage(b)
		}
	}
	if v.objects.HasSumFiles() {
		b, err := disk.ReadFile(v.fs, object.SumsMark)
		files.hasSumsMark = err == nil && v.objects.MarkCovers(b, v.saved.index)
	}
	v.saved.files = files
}

// canAppendToTable reports whether the table file is complete, as far as is known without reading it.
func (v *Volume) canAppendToTable() bool {
	info, err := v.fs.Stat(v.saved.file.name())
	return err == nil && info.SizeBytes >= v.saved.file.length && !v.saved.files.tableDamaged
}

// ReadBack reads the files that Open needs from the disk, and returns those that do not hold what
// this replica has written. If repair is set, it rewrites them from memory. It never delays Apply,
// except as a checkpoint does. It returns ErrBusy if a checkpoint or a resync takes longer than
// gateWait, the error of ctx, or the failure of the volume.
func (v *Volume) ReadBack(ctx context.Context, repair bool, pace readback.Pace) ([]readback.Damage, error) {
	found, err := v.checkTableFile(ctx, pace)
	if err != nil {
		return nil, err
	}
	var markers []readback.Damage
	err = v.withGate(ctx, func() {
		found = append(found, v.checkCheckpointFiles(repair)...)
		markers = slices.Concat(v.checkNote(repair), v.checkResyncMark(repair), v.checkClaims(repair), v.checkLosses(repair))
	})
	if err != nil {
		return nil, err
	}
	if repair && len(found) > 0 {
		err := v.checkpointSoon(ctx)
		for i := range found {
			found[i].NoteRepair(err)
		}
	}
	return append(found, markers...), nil
}

// withGate calls do while no checkpoint or resync changes the files.
func (v *Volume) withGate(ctx context.Context, do func()) error {
	waiting, cancel := context.WithTimeout(ctx, gateWait)
	defer cancel()
	if err := v.awaitGate(waiting); err != nil {
		if ctx.Err() == nil && waiting.Err() != nil {
			return ErrBusy
		}
		return err
	}
	defer v.end()
	do()
	return nil
}

// checkpointSoon takes a checkpoint, after waiting up to gateWait for one that is in progress.
func (v *Volume) checkpointSoon(ctx context.Context) error {
	for end := time.Now().Add(gateWait); ; {
		if _, err := v.Checkpoint(ctx); !errors.Is(err, ErrBusy) || time.Now().After(end) {
			return err
		}
		select {
		case <-time.After(busyPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// checkTableFile reads the table file without holding the gate, because that can take minutes.
// Checkpoints only append to the file, or replace it with one of another generation.
func (v *Volume) checkTableFile(ctx context.Context, pace readback.Pace) (found []readback.Damage, err error) {
	var t tableFile
	var file *readback.File
	var cause error
	if err := v.withGate(ctx, func() {
		if t = v.saved.file; t.generation != 0 {
			file, cause = readback.Open(v.fs, t.name())
		}
	}); err != nil {
		return nil, err
	}
	if file != nil {
		file.BeforeRead = func(n int) error { return pace(ctx, n) }
		cause = t.compare(file)
		_ = file.Close() // it was only read
	}
	if cause == nil || ctx.Err() != nil {
		return nil, ctx.Err()
	}
	err = v.withGate(ctx, func() {
		if v.saved.file.generation == t.generation {
			v.saved.files.tableDamaged = true
			found = append(found, readback.NewDamage(v.fs, t.name(), cause))
		}
	})
	return found, err
}

// compare checks every frame of the file. The checksums form a chain that ends in t.crc, so another
// table file does not pass either.
func (t tableFile) compare(file *readback.File) error {
	if file.SizeBytes < t.length {
		return file.CheckSize(t.length)
	}
	r := &recordReader{file: file, table: t, buf: make([]byte, 4+frameBytes+4)}
	for r.off < t.length {
		err := r.readFrame()
		if bad := (*damage)(nil); errors.As(err, &bad) {
			return &damage{offset: bad.offset, reason: bad.reason} // the caller names the file
		}
		if err != nil && err != io.EOF { // a bare io.EOF ends a record
			return err
		}
	}
	if r.crc != t.crc {
		return readback.ErrDiffers
	}
	return nil
}

// checkCheckpointFiles checks the small files that a checkpoint writes. The checksum files are
// written in place, so a repair begins by removing them. The caller holds the gate.
func (v *Volume) checkCheckpointFiles(repair bool) (found []readback.Damage) {
	files := v.saved.files
	check := func(name string, err error) {
		if err == nil {
			return
		}
		found = append(found, readback.NewDamage(v.fs, name, err))
		if repair && name != checkpointFile {
			_ = v.fs.Remove(name) // if it stays, the checkpoint overwrites it
		}
	}
	check(checkpointFile, files.checkpoint.compare(v.fs, checkpointFile))
	check(object.SmallPath(v.saved.index), files.smallSums.compare(v.fs, object.SmallPath(v.saved.index)))
	if files.hasSumsMark {
		b, err := readback.ReadFile(v.fs, object.SumsMark, object.SumsMarkBytes)
		if err == nil && !v.objects.MarkCovers(b, v.saved.index) {
			err = readback.ErrDiffers
		}
		check(object.SumsMark, err)
	}
	return found
}

// checked returns the damage for a file whose check has returned err, after calling rewrite if
// repair is set.
func (v *Volume) checked(name string, err error, repair bool, rewrite func() error) []readback.Damage {
	if err == nil {
		return nil
	}
	d := readback.NewDamage(v.fs, name, err)
	if repair {
		d.NoteRepair(rewrite())
	}
	return []readback.Damage{d}
}

// checkNote checks noteFile. The caller holds the gate.
func (v *Volume) checkNote(repair bool) []readback.Damage {
	if v.noteOnDisk == nil {
		return nil
	}
	return v.checked(noteFile, readback.Compare(v.fs, noteFile, v.noteOnDisk), repair,
		func() error { return disk.ReplaceFile(v.fs, noteFile, v.noteOnDisk) })
}

// checkResyncMark checks that an unfinished resync is marked. The caller holds the gate.
func (v *Volume) checkResyncMark(repair bool) []readback.Damage {
	if !v.resyncMarked.Load() {
		return nil
	}
	_, err := v.fs.Stat(resyncMark)
	return v.checked(resyncMark, err, repair, v.writeResyncMark)
}

// checkClaims checks that every write intent has its file. A surplus file does no harm.
func (v *Volume) checkClaims(repair bool) (found []readback.Damage) {
	v.claims.gate <- struct{}{}
	defer func() { <-v.claims.gate }()
	if len(v.claims.durable) == 0 {
		return nil
	}
	names, err := v.fs.List(claimsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return v.checked(claimsDir, fmt.Errorf("it cannot be listed: %w", err), false, nil)
	}
	for c := range v.claims.durable {
		if _, there := slices.BinarySearch(names, path.Base(c.path())); !there {
			found = append(found, v.checked(c.path(), fs.ErrNotExist, repair, func() error { return v.writeClaim(c) })...)
		}
	}
	return found
}

// checkLosses checks that every suspect object still has its record (losses).
func (v *Volume) checkLosses(repair bool) (found []readback.Damage) {
	v.objects.EachLossRecord(func(name string, rewrite func() error) {
		_, err := v.fs.Stat(name)
		found = append(found, v.checked(name, err, repair, rewrite)...)
	})
	return found
}
