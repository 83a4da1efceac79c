package volume

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"time"

	"trinas/replica/disk"
)

// CheckpointFile is the name of the checkpoint in a volume's folder.
const CheckpointFile = "checkpoint"

// A checkpoint file is a volume's image in chunks, each with a checksum. Little endian:
//
//	 0                       8       12      16                      24      28      32
//	+-----------------------+-------+-------+-----------------------+-------+-------+
//	|   "trinasCP"          |version| chunk |      image length     | 0 0 0 0|  crc |
//	+-----------------------+-------+-------+-----------------------+-------+-------+
//	| chunk bytes of the image, fewer in the last                   |  crc  | ...
//	+---------------------------------------------------------------+-------+
//
// A crc is CRC-32C over its chunk and, before that, the crc that stands before the chunk: the
// chunks hang together, and on the header.
const (
	checkpointFile    = CheckpointFile
	checkpointNew     = "checkpoint.new"
	checkpointMagic   = "trinasCP"
	checkpointVersion = 1
	checkpointLayers  = 2 // with snapshots or clones
	checkpointDisks   = 3 // with attachments
	headBytes         = 32
	chunkBytes        = 64 << 10
	writeBytes        = 16 * chunkBytes // written at a time, about
)

// Checkpoint makes everything applied so far durable without the log: entries up to the index
// that it returns are not needed to recover. It takes the table between two entries (Apply waits
// for that; queries do not), then syncs dirty objects, of which WriteBack has left little to write,
// then writes the table. ErrBusy while another one runs, or a Flush, or a Restore.
//
// When ctx ends, its error is returned and the last checkpoint stands; so it does with ErrNoRoom. Any other error is final:
// the volume is broken.
func (v *Volume) Checkpoint(ctx context.Context) (index uint64, err error) {
	if !v.begin() {
		return 0, ErrBusy
	}
	defer v.end()
	if v.Overflow() > 0 {
		return 0, errOverflow // before the table is encoded in vain
	}
	last := int(v.tableBytes.Load())
	room := touched(last + last/8 + 4096)
	v.applyMu.Lock()
	if err := v.tidy(); err != nil {
		v.applyMu.Unlock()
		return 0, err
	}
	index = v.applied
	b := v.appendImage(room)
	version := v.table.imageVersion()
	dirty := v.objects.capture()
	v.applyMu.Unlock()

	v.tableBytes.Store(int64(len(b)))
	err = v.objects.flush(ctx, dirty)
	if err == nil {
		err = v.broken() // by a WriteBack beside this
	}
	if err == nil {
		err = v.replaceCheckpoint(ctx, version, b, index)
	}
	if err == nil {
		err = v.release(index)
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

// touched gives an empty slice with room for n bytes that the kernel has given already: Apply would wait for that ten times as long as
// for the table to be encoded.
func touched(n int) []byte {
	b := make([]byte, n)
	for i := 0; i < n; i += disk.BlockBytes {
		b[i] = 0
	}
	return b[:0]
}

// Flush makes the objects durable that have changed, as a checkpoint does, and leaves the table: for when many small
// files are made, whose objects would else be synced by Apply, one after the other (Options.DirtyObjects). Errors
// as with Checkpoint.
func (v *Volume) Flush(ctx context.Context) error {
	if !v.begin() {
		return ErrBusy
	}
	defer v.end()
	v.applyMu.Lock()
	err := v.broken()
	dirty := v.objects.capture()
	v.applyMu.Unlock()
	if err != nil {
		return err
	}
	if err := v.objects.flush(ctx, dirty); err != nil {
		return v.stopped(ctx, "flush", err)
	}
	return nil
}

// WriteBack has the disk write what is dirty now of the files' bytes, evenly over a time. It makes nothing durable: the next
// checkpoint has less to do. An error other than ctx's is final.
func (v *Volume) WriteBack(ctx context.Context, over time.Duration) error {
	if err := v.objects.writeBack(ctx, over); err != nil {
		return v.stopped(ctx, "write-back", err)
	}
	return nil
}

// WantsFlush reports whether half as many objects are dirty as may be, or half as many open on the node.
func (v *Volume) WantsFlush() bool {
	_, dirty, _ := v.objects.stats()
	return dirty >= (v.opt.DirtyObjects+1)/2 || dirty > 0 && v.opt.Opened.Crowded()
}

// begin takes the gate, if nobody has it; end gives it back.
func (v *Volume) begin() bool {
	select {
	case v.gate <- struct{}{}:
		return true
	default:
		return false
	}
}

func (v *Volume) end() { <-v.gate }

// stopped says why a checkpoint or flush did not happen: because ctx has ended, for lack of space, or permanently.
func (v *Volume) stopped(ctx context.Context, what string, err error) error {
	if errors.Is(err, ErrNoRoom) {
		return err
	}
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return fmt.Errorf("%s of volume %q stopped: %w", what, v.info.Name, err)
	}
	return v.fail(fmt.Errorf("%s: %w", what, err))
}

// imageVersion gives the oldest version of checkpoints that holds the table.
func (t *table) imageVersion() uint32 {
	switch {
	case t.attachments > 0:
		return checkpointDisks
	case t.layered():
		return checkpointLayers
	}
	return checkpointVersion
}

// replaceCheckpoint is writeCheckpoint of an image at index, with which the checksums go on counting.
func (v *Volume) replaceCheckpoint(ctx context.Context, version uint32, image []byte, index uint64) error {
	sums, last := v.objects.sums, v.checkpointed
	if err := sums.accompany(ctx, last, index); err != nil {
		return v.giveUp(index, fmt.Errorf("checksums of checkpoint %d: %w", index, err))
	}
	if err := writeImage(ctx, v.fs, checkpointNew, version, image); err != nil {
		return v.giveUp(index, err)
	}
	if err := v.fs.Rename(checkpointNew, checkpointFile); err != nil {
		return v.giveUp(index, err)
	}
	if err := v.fs.SyncDir("."); err != nil {
		return err
	}
	if v.checkpointed = index; index == last {
		return nil
	}
	return sums.replaced(last)
}

// giveUp makes err, which came before the last checkpoint was touched, ErrNoRoom if it is one of a full disk, and gives back what was written
// in vain.
func (v *Volume) giveUp(index uint64, err error) error {
	if !disk.IsNoSpace(err) {
		return err
	}
	for _, name := range []string{checkpointNew, smallPath(index)} {
		if err := v.fs.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return fmt.Errorf("%w: %w", ErrNoRoom, err)
}

// writeCheckpoint replaces the checkpoint; it returns once the new one is durable.
func writeCheckpoint(ctx context.Context, fsys disk.FS, image []byte) error {
	if err := writeImage(ctx, fsys, checkpointNew, checkpointVersion, image); err != nil {
		return err
	}
	if err := fsys.Rename(checkpointNew, checkpointFile); err != nil {
		return err
	}
	return fsys.SyncDir(".")
}

// writeImage makes an image a file's content; that is durable, the file's name is not.
func writeImage(ctx context.Context, fsys disk.FS, name string, version uint32, image []byte) error {
	file, err := fsys.Open(name, disk.Create)
	if err != nil {
		return err
	}
	if err := writeChunks(ctx, file, version, image); err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", fsys.Path(name), err), file.Close())
	}
	if err := errors.Join(file.Sync(), file.Close()); err != nil {
		return fmt.Errorf("sync %s: %w", fsys.Path(name), err)
	}
	return nil
}

func writeChunks(ctx context.Context, file disk.File, version uint32, image []byte) error {
	if err := file.Truncate(0); err != nil { // one that was not finished may be there
		return err
	}
	buf, crc := appendHead(make([]byte, 0, headBytes+min(len(image), writeBytes)+writeBytes/chunkBytes*4), version, len(image))
	for off := int64(0); ; buf = buf[:0] {
		for len(image) > 0 && len(buf) < writeBytes {
			n := min(len(image), chunkBytes)
			crc = crcOf(crc, image[:n])
			buf = appendU32(append(buf, image[:n]...), crc)
			image = image[n:]
		}
		if _, err := file.WriteAt(buf, off); err != nil {
			return err
		}
		off += int64(len(buf))
		if err := ctx.Err(); err != nil || len(image) == 0 {
			return err
		}
	}
}

func appendHead(b []byte, version uint32, imageLen int) ([]byte, uint32) {
	b = append(b, checkpointMagic...)
	b = appendU32(b, version)
	b = appendU32(b, chunkBytes)
	b = appendU64(b, uint64(imageLen))
	b = appendU32(b, 0)
	crc := crcOf(0, b)
	return appendU32(b, crc), crc
}

func crcOf(crc uint32, p []byte) uint32 {
	return crc32.Update(crc, castagnoli, p)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli) // a table, never written to

// damage says what is wrong with a checkpoint file, and where.
type damage struct {
	offset int64
	reason string
}

func (d *damage) Error() string { return fmt.Sprintf("at byte %d: %s", d.offset, d.reason) }

// readImage gives what writeImage has written to a file.
func readImage(fsys disk.FS, name string) ([]byte, error) {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	b := make([]byte, info.SizeBytes)
	if n, err := file.ReadAt(b, 0); n < len(b) {
		return nil, fmt.Errorf("read %d of %d bytes: %w", n, len(b), err)
	} else if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return joinChunks(b)
}

// joinChunks checks a checkpoint file's content and gives the image in it, using b's memory.
func joinChunks(b []byte) ([]byte, error) {
	if len(b) < headBytes || string(b[:8]) != checkpointMagic {
		return nil, &damage{0, "this is not a checkpoint, or it is truncated"}
	}
	if binary.LittleEndian.Uint32(b[headBytes-4:]) != crcOf(0, b[:headBytes-4]) {
		return nil, &damage{0, "the header's checksum is wrong"}
	}
	version := binary.LittleEndian.Uint32(b[8:])
	if version > checkpointDisks {
		return nil, fmt.Errorf("it has format %d and this node knows up to %d: upgrade trinas on this node",
			version, checkpointDisks)
	}
	want, crc := appendHead(nil, max(version, checkpointVersion), int(binary.LittleEndian.Uint64(b[16:])))
	if string(want) != string(b[:headBytes]) {
		return nil, &damage{0, "the header is not valid for this version"}
	}
	length := binary.LittleEndian.Uint64(b[16:])
	image, rest := b[headBytes:headBytes], b[headBytes:]
	for uint64(len(image)) < length {
		n := int(min(chunkBytes, length-uint64(len(image))))
		off := int64(len(b) - len(rest))
		if len(rest) < n+4 {
			return nil, &damage{off, "it is cut short"}
		}
		if crc = crcOf(crc, rest[:n]); crc != binary.LittleEndian.Uint32(rest[n:]) {
			return nil, &damage{off, fmt.Sprintf("the checksum of the next %d bytes is wrong", n)}
		}
		image = append(image, rest[:n]...) // moves left, over checksums that are done with
		rest = rest[n+4:]
	}
	if len(rest) > 0 {
		return nil, &damage{int64(len(b) - len(rest)), fmt.Sprintf("%d bytes too many", len(rest))}
	}
	return image, nil
}

// Open loads a volume's checkpoint. It changes nothing on the disk. The caller has synced the folder before, as an
// earlier run may not have come to that; and then calls RecoverIntents, and applies the
// log from Applied()+1 on, at least up to the last entry that was ever applied here, before
// anything is read: objects may be newer than the table until then. A Raft leader has done so once it has applied an
// entry of its own term; who only reads what is left (rescue) applies the whole local log, not just what the last saved
// commit index covers.
func Open(fsys disk.FS, opt Options) (*Volume, error) {
	opt = opt.withDefaults()
	v := &Volume{fs: fsys, opt: opt, gate: make(chan struct{}, 1), consistency: consistency{from: unknownIndex}}
	path := fsys.Path(checkpointFile)
	image, err := readImage(fsys, checkpointFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("open volume: no checkpoint %s: this directory holds no volume; %w", path, err)
	}
	if err == nil {
		if at, derr := decodeImage(v, image); derr != nil {
			err = &damage{fileOffset(at), derr.Error()}
		}
	}
	if bad := (*damage)(nil); errors.As(err, &bad) {
		return nil, fmt.Errorf("open volume: %w: checkpoint %s, %w", ErrDamaged, path, err)
	}
	if err != nil {
		return nil, fmt.Errorf("open volume: checkpoint %s: %w", path, err)
	}
	v.tableBytes.Store(int64(len(image)))
	v.checkpointed = v.applied
	v.indirectWrites.passed, v.indirectWrites.freed = v.applied, map[ObjectID]uint64{}
	v.claims = claims{gate: make(chan struct{}, 1), until: map[writeIntent]uint64{}}
	v.overflow = overflow{fs: fsys, limit: opt.OverflowBytes, files: map[*overflowFile]struct{}{}}
	v.readNote()
	if v.objects, err = newObjects(fsys, opt, openSums(v)); err != nil {
		return nil, fmt.Errorf("open volume: list objects below %s: %w", fsys.Path("."), err)
	}
	return v, nil
}

// fileOffset gives where in a checkpoint file byte at of its image is.
func fileOffset(at int) int64 { return int64(headBytes + at + at/chunkBytes*4) }

// Make makes a volume in fsys: a first checkpoint at index 1, term 1, with an empty root
// directory (mode 0755, owned by root). It returns once that is durable; only the entry of
// fsys's own folder in its parent is the caller's to sync. A volume with the same ID that is
// there already is left as it is; another one is an error.
func Make(fsys disk.FS, info Info, conf []byte) error {
	v := &Volume{info: info, conf: conf, table: newTable(), replyCache: newReplies(), applied: 1, term: 1}
	v.table.add(&inode{
		id: RootID, gen: 1, typ: Directory, mode: 0o755, nlink: 2, dir: newDirectory(RootID),
		atime: info.Created, mtime: info.Created, ctime: info.Created,
	})
	return v.make(fsys)
}

// MakeEmpty is Make for a replica of a volume that others have: it is at index 0, with no files and no
// configuration, until Restore.
// What a removal that a crash cut short has left of an earlier replica is removed (Forget).
func MakeEmpty(fsys disk.FS, info Info) error {
	if _, err := fsys.Stat(checkpointFile); errors.Is(err, fs.ErrNotExist) {
		if err := errors.Join(fsys.RemoveAll(objectsDir), fsys.RemoveAll(sumsDir), fsys.RemoveAll(claimsDir)); err != nil {
			return fmt.Errorf("make volume %q: %w", info.Name, err)
		}
	}
	v := &Volume{info: info, table: newTable(), replyCache: newReplies()}
	return v.make(fsys)
}

// Forget begins the removal of a replica: it returns once its checkpoint is durably gone, without which
// what is left is none. The volume must be closed; there need not be one.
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
	if err := fsys.MkdirAll(objectsDir); err != nil {
		return fmt.Errorf("make volume %q: %w", info.Name, err)
	}
	if err := writeCheckpoint(context.Background(), fsys, v.appendImage(nil)); err != nil {
		return fmt.Errorf("make volume %q: %w", info.Name, err)
	}
	return nil
}

// checkEmpty refuses a folder that has objects but no checkpoint: they are somebody's data, and
// would show through in the new volume's files.
func checkEmpty(fsys disk.FS) error {
	names, err := fsys.List(objectsDir)
	if errors.Is(err, fs.ErrNotExist) || err == nil && len(names) == 0 {
		return nil
	}
	if err != nil {
		return err
	}
	return fmt.Errorf("%w: %s holds objects, and there is no checkpoint", ErrDamaged, fsys.Path(objectsDir))
}
