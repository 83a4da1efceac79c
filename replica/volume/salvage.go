package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strconv"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// SalvageOptions describe the replica that Salvage reads.
type SalvageOptions struct {
	Options
	// ID is the volume's ID. Tables of other volumes are ignored.
	ID ID
	// Found is the volume's directory as the node left it. It is only read.
	Found disk.FS
	// CanReplay reports whether the log continues the entry with this index and term, at least up
	// to the index through.
	CanReplay func(index, term, through uint64) bool
}

// SalvageReport says what Salvage has recovered.
type SalvageReport struct {
	// Source says where the table comes from, as a phrase for the admin.
	Source string
	// Replayable means that the table is intact and that the log continues it. The caller then
	// replays the log at least up to KnownApplied, and calls RestoreIndirect before each entry.
	// Otherwise nothing may be applied, and no name, size or byte is known to be right.
	Replayable bool
	// KnownApplied is an index that the replica is known to have applied; 0 if there is none.
	KnownApplied uint64

	// LostFound is the directory in the root that holds the files and objects without a name; ""
	// if there are none. Unnamed is their number.
	LostFound string
	Unnamed   int
	// Missing has the paths that are known, but whose files could not be recovered. It also has
	// the full paths of objects that cannot be examined.
	Missing []string
}

// Salvage opens what is left of a replica whose checkpoint or table file is lost, damaged or
// outdated. It is for a reader of a stopped node, never for an agent. As with Open, a replay writes
// to fsys. The error is fs.ErrNotExist if there is neither a table nor an object.
//
//	the newest intact table, which the log continues    everything, after the replay
//	no table, but the log since the volume's creation   the same
//	the newest intact table, without such a log         its names, with the objects as they are
//	no intact table                                     the names that can be decoded, likewise
func Salvage(fsys disk.FS, opt SalvageOptions) (*Volume, *SalvageReport, error) {
	s := &salvager{fs: fsys, opt: opt}
	s.report.KnownApplied = object.NewestCheckpoint(fsys)
	v, err := s.recoverTable()
	if err == nil {
		v, err = v.finishOpen(nil)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("salvage %s: %w", fsys.Path("."), err)
	}
	v.objects.UseNewestSums()
	return v, &s.report, nil
}

// salvager is one call of Salvage.
type salvager struct {
	fs     disk.FS
	opt    SalvageOptions
	report SalvageReport
}

// newVolume returns a volume without files, which lacks finishOpen.
func (s *salvager) newVolume() *Volume {
	return &Volume{
		fs: s.fs, opt: s.opt.withDefaults(), gate: make(chan struct{}, 1), consistency: consistency{from: unknownIndex},
		info: Info{ID: s.opt.ID}, table: newTable(), replyCache: newReplies(),
	}
}

func (s *salvager) recoverTable() (*Volume, error) {
	files, err := listTableFiles(s.fs)
	if err != nil {
		return nil, err
	}
	if v := s.newestIntact(files); v != nil {
		if s.report.Replayable = s.opt.CanReplay(v.applied, v.term, s.report.KnownApplied); s.report.Replayable {
			return v, nil
		}
		return v, s.adoptObjects(&v.table, nil)
	}
	scan, v := s.scanDamaged(files), s.newVolume()
	v.info.Name = scan.name
	if s.report.Replayable = s.opt.CanReplay(1, 1, s.report.KnownApplied); s.report.Replayable {
		s.report.Source = "the empty table of the new volume"
		v.applied, v.term = 1, 1 // as Make leaves it
		v.table.add(newSalvagedDirectory(RootID, RootID, 0o755))
		return v, nil
	}
	v.table = scan.layers
	return v, s.adoptObjects(&v.table, scan)
}

// listTableFiles returns the table files in a volume's directory, with only their generations set.
func listTableFiles(fsys disk.FS) (files []tableFile, err error) {
	names, err := fsys.List(".")
	for _, name := range names {
		generation, _ := strconv.ParseUint(strings.TrimPrefix(name, tableFilePrefix), 16, 64)
		if t := (tableFile{generation: generation}); t.name() == name {
			files = append(files, t)
		}
	}
	return files, err
}

// newestIntact returns the newest table whose checksums are all right, or nil. Every complete record
// counts, even if no checkpoint names it: the objects are synced before a record is written.
func (s *salvager) newestIntact(files []tableFile) (newest *Volume) {
	consider := func(name string, v *Volume, err error) {
		if err == nil && v.info.ID == s.opt.ID && v.applied > 0 && (newest == nil || v.applied > newest.applied) {
			newest, s.report.Source = v, fmt.Sprintf("the intact table at entry %d in %s", v.applied, name)
		}
	}
	if image, version, err := readImage(s.fs, checkpointFile); err == nil && !isIncremental(version) {
		v := s.newVolume()
		_, err := decodeImage(v, image)
		consider(checkpointFile, v, err)
	}
	for _, t := range files {
		v := s.newVolume()
		consider(t.name(), v, v.loadIncremental(intactRecords(s.fs, t).encode()))
	}
	return newest
}

// intactRecords returns a reference to the records before a table file's first damage. Its length
// is 0 if there are none.
func intactRecords(fsys disk.FS, t tableFile) tableFile {
	r, err := openTableFile(fsys, t)
	if err != nil {
		return t
	}
	defer r.file.Close()
	info, err := r.file.Stat()
	if err != nil {
		return t
	}
	r.table.length = info.SizeBytes + 1 // no record ends there, so none is compared with a checkpoint
	for {
		switch err := r.readFrame(); {
		case err == io.EOF && r.off <= info.SizeBytes: // not errors.Is: a short read wraps io.EOF
			t.length, t.crc = r.off, r.crc
		case err != nil:
			return t
		}
	}
}

// CheckpointSuperseded reports whether the replica's checksums prove that it once had a newer
// checkpoint than the one that Open has loaded. It must be called before the first Apply.
func (v *Volume) CheckpointSuperseded() bool {
	return v.saved.index < object.LastCompleteCheckpoint(v.fs)
}

// RestoreIndirect prepares the replay of an entry over a salvaged table. The data of an indirect
// write exists only in its object. A replay from the last checkpoint never destroys that data, but
// one from an older table may repeat an earlier punch or truncation. Likewise, the source of a local
// merge may be gone. So the data is copied from found, the volume's directory as the node left it.
// Other entries need nothing.
func (v *Volume) RestoreIndirect(e Entry, found disk.FS) error {
	id, pieces := v.mergedPieces(e)
	if IsIndirectEntry(e.Data) {
		d, err := indirectWriteOf(e)
		if err != nil {
			return err
		}
		id, pieces = d.object, d.pieces
	}
	if len(pieces) == 0 {
		return nil
	}
	file, err := found.Open(object.Path(id), disk.ReadOnly)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a later entry has removed it, or a read reports the loss
	}
	if err != nil {
		return err
	}
	defer file.Close()
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	for _, p := range pieces {
		stored, now := make([]byte, p.end-p.off), make([]byte, p.end-p.off)
		n, _ := readFound(file, stored, p.off) // what cannot be read fails the entry's checksums
		if _, _, err := v.objects.ReadAt(id, now, int64(p.off), false, nil); err == nil && bytes.Equal(stored[:n], now[:n]) {
			continue
		}
		err := v.objects.Change(id, p.off, uint64(n), true, func(f *object.File) error {
			_, err := f.WriteAt(stored[:n], int64(p.off))
			return err
		})
		if err != nil {
			return fmt.Errorf("restore the data of entry %d to object %s: %w", e.Index, v.fs.Path(object.Path(id)), err)
		}
	}
	return nil
}
