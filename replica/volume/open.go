package volume

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/overflow"
)

// Open loads a volume's checkpoint, and changes nothing on the disk. The caller must have synced the
// directory, because an earlier run may have ended before that. It then calls RecoverIntents, and applies the
// log from Applied()+1 on. Before any read, it must reach the last entry that was ever applied here, because
// until then the objects may be newer than the table. A Raft leader has reached it once it has applied an
// entry of its own term. A rescue applies the whole local log, also beyond the last saved commit index.
func Open(fsys disk.FS, opt Options) (*Volume, error) {
	opt = opt.withDefaults()
	v := &Volume{fs: fsys, opt: opt, gate: make(chan struct{}, 1), consistency: consistency{from: unknownIndex}}
	path := fsys.Path(checkpointFile)
	image, version, err := readImage(fsys, checkpointFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open volume: no checkpoint %s: this directory holds no volume; %w", path, err)
	}
	if err == nil && isIncremental(version) {
		err = v.loadIncremental(image)
	} else if err == nil {
		if at, derr := decodeImage(v, image); derr != nil {
			err = &damage{offset: fileOffset(at), reason: derr.Error()}
		}
	}
	if bad := (*damage)(nil); errors.As(err, &bad) {
		return nil, fmt.Errorf("open volume: %w: checkpoint %s, %w", ErrDamaged, path, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open volume: checkpoint %s: %w", path, err)
	}
	v.mayHaveXXH3.Store(version > checkpointXXH3)
	v.savedXXH3.Store(version > checkpointXXH3)
	return v.finishOpen(image)
}

// finishOpen sets up the rest of a volume whose table is loaded. image is the content of the
// checkpoint file.
func (v *Volume) finishOpen(image []byte) (_ *Volume, err error) {
	fsys, opt := v.fs, v.opt
	v.saved.index, v.openedAt = v.applied, v.applied
	v.mapMemoryBytes.Store(v.freeze(nil).mapMemoryBytes())
	v.prefetcher.init(fsys)
	v.indirectWrites.passed, v.indirectWrites.freed = v.applied, map[ObjectID]uint64{}
	v.indirectWrites.claimedUntil = map[writeIntent]uint64{}
	v.claims = claims{gate: make(chan struct{}, 1), durable: map[writeIntent]bool{}}
	v.overflow = overflow.New(fsys, opt.OverflowBytes)
	v.readNote()
	saved := object.SavedSums{Index: v.applied, InTableFile: v.saved.table != nil}
	if saved.InTableFile {
		saved.Small = v.saved.table.smallSums
	} else {
		saved.Small, _, _ = readImage(fsys, object.SmallPath(v.applied)) // without it, those checksums are unknown
	}
	v.objects, err = object.Open(object.Config{FS: fsys, Overflow: v.overflow, Opened: opt.Opened,
		MaxClean: opt.OpenObjects, MaxDirty: opt.DirtyObjects, SumPages: opt.SummedExtents,
		DropSynced: opt.DropSynced, HasPeers: opt.HasPeers, Consistent: v.Consistent, BlocksOf: v.table.object, HoldsData: v.holdsData,
		DiskWorks: v.diskWorks, ReadFailed: opt.ReadFailed}, saved)
	if err != nil {
		return nil, fmt.Errorf("open volume: list objects below %s: %w", fsys.Path("."), err)
	}
	v.objects.SetXXH3(v.savedXXH3.Load())
	v.noteCheckpointFiles(image)
	unfinished, _ := v.Unfinished() // callers that need the answer check again, and get the error
	v.resyncMarked.Store(unfinished)
	return v, nil
}

// loadIncremental loads the table file that a checkpoint refers to.
func (v *Volume) loadIncremental(reference []byte) (err error) {
	s := &v.saved
	if s.file, err = decodeTableFile(reference); err != nil {
		return err
	}
	if s.table, s.baseBytes, s.records, err = loadTableFile(v.fs, s.file); err != nil {
		return err
	}
	d := &tableDecoder{Data: s.table.metadata, maps: s.table.maps}
	if err := d.decodeImage(v); err != nil {
		return &damage{file: s.file.name(), offset: s.file.length, reason: err.Error()}
	}
	if v.opt.Rescue == nil { // a rescue reads whatever is there
		v.missing.load(s.table.maps, &v.table)
	}
	return nil
}

// Make creates a volume in fsys: a first checkpoint at index 1 and term 1, with an empty root directory (mode
// 0755, owned by root). It returns once that is durable, but the caller must sync the parent of fsys. An
// existing volume with the same ID is left unchanged, and one with another ID is an error.
func Make(fsys disk.FS, info Info, conf []byte) error {
	v := &Volume{info: info, conf: conf, table: newTable(), replyCache: newReplies(), applied: 1, term: 1}
	v.table.add(&inode{
		id: RootID, gen: 1, typ: Directory, mode: 0o755, nlink: 2, dir: newDirectory(RootID),
		atime: info.Created, mtime: info.Created, ctime: info.Created,
	})
	return v.make(fsys)
}

// MakeEmpty is Make for a new replica of an existing volume. It is at index 0, without files or a
// configuration, until a resync. It first finishes the removal of an earlier replica that a crash has
// interrupted (Forget).
func MakeEmpty(fsys disk.FS, info Info) error {
	if _, err := fsys.Stat(checkpointFile); errors.Is(err, fs.ErrNotExist) {
		if err := errors.Join(fsys.RemoveAll(object.TopDir), fsys.RemoveAll(object.SumsDir), fsys.RemoveAll(claimsDir), fsys.RemoveAll(object.LostDir)); err != nil {
			return fmt.Errorf("make volume %q: %w", info.Name, err)
		}
	}
	v := &Volume{info: info, table: newTable(), replyCache: newReplies()}
	return v.make(fsys)
}

// Forget begins the removal of a replica. It returns once the checkpoint is durably removed, after which the
// remaining files no longer count as a replica. The volume must be closed, and need not exist.
func Forget(fsys disk.FS) error {
	err := fsys.Remove(checkpointFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = fsys.SyncDir(".")
	}
	return err
}

// make writes v as a volume's first checkpoint.
func (v *Volume) make(fsys disk.FS) error {
	info := v.info
	if len(info.Name) > NameBytes {
		return fmt.Errorf("make volume: its name has %d bytes, at most %d", len(info.Name), NameBytes)
	}
	there, err := Open(fsys, Options{})
	switch {
	case err == nil && there.info.ID == info.ID:
		return there.Close()
	case err == nil:
		return fmt.Errorf("make volume %d in %s: volume %d (%q) is there; choose an empty directory",
			info.ID, fsys.Path("."), there.info.ID, there.info.Name)
	case !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("make volume %d in %s: %w", info.ID, fsys.Path("."), err)
	}
	if err := checkEmpty(fsys); err != nil {
		return fmt.Errorf("make volume %q: %w", info.Name, err)
	}
	if err := fsys.MkdirAll(object.TopDir); err != nil {
		return fmt.Errorf("make volume %q: %w", info.Name, err)
	}
	if err := writeCheckpoint(context.Background(), fsys, v.appendImage(nil, nil)); err != nil {
		return fmt.Errorf("make volume %q: %w", info.Name, err)
	}
	return nil
}

// checkEmpty refuses a directory that has objects but no checkpoint. They may be valuable, and would show in
// the new volume's files.
func checkEmpty(fsys disk.FS) error {
	names, err := fsys.List(object.TopDir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(names) == 0 {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: %s holds objects, and there is no checkpoint", ErrDamaged, fsys.Path(object.TopDir))
}
