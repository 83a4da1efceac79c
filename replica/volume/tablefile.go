package volume

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
)

// A large table is not written as a whole at every checkpoint. It is stored in a table file, which
// only grows. The first record has the whole table, and each checkpoint appends a record with the
// changes since the previous one (tablerecord.go). The checkpoint file then holds only a reference
// to the table file. Bytes past the length in that reference are left over from an unfinished
// checkpoint, and are ignored.
//
// A record starts at a multiple of the block size, so that appending never writes to a block of an
// earlier record. It is split into frames. Little endian:
//
//	 0        4                    4+n
//	+--------+--------------------+-------+
//	|   n    | n bytes of records |  crc  |
//	+--------+--------------------+-------+
//
// A frame without bytes ends a record, and is followed by zeros up to the next block. A crc is the
// CRC-32C of the frame's other fields, continued from the previous frame's crc.
const (
	tableFilePrefix = "table."
	frameBytes      = 256 << 10

	// writebackBytes is how much of a table file is written before its writeback is started. The
	// final sync would otherwise write gigabytes at once, and delay the log's writes.
	writebackBytes = 4 << 20
)

// tableFile is the content of a checkpoint file of format checkpointIncremental:
//
//	| generation 8 | length 8 | crc of the last frame 4 |
type tableFile struct {
	generation uint64 // 0: the checkpoint file holds the table itself
	length     int64
	crc        uint32
}

func (t tableFile) name() string { return fmt.Sprintf("%s%016x", tableFilePrefix, t.generation) }

func (t tableFile) encode() []byte {
	return wire.AppendU32(wire.AppendU64(wire.AppendU64(nil, t.generation), uint64(t.length)), t.crc)
}

func decodeTableFile(b []byte) (tableFile, error) {
	d := wire.Decoder{Data: b}
	t := tableFile{generation: d.U64(), length: d.I64(), crc: d.U32()}
	if d.Done("") != nil || t.generation == 0 || t.length <= 0 || t.length%disk.BlockBytes != 0 {
		return t, &damage{offset: headBytes, reason: "its reference to the table file is invalid"}
	}
	return t, nil
}

// appendRecord appends the record that write produces, and returns the reference that includes it.
// The record is durable then, and so is the file's name.
func (t tableFile) appendRecord(ctx context.Context, fsys disk.FS, write func(*recordWriter)) (tableFile, error) {
	mode := disk.ReadWrite
	if t.length == 0 {
		mode = disk.Create
	}
	file, err := fsys.Open(t.name(), mode)
	if err != nil {
		return t, err
	}
	w := &recordWriter{ctx: ctx, file: file, end: t, writtenBack: t.length}
	write(w)
	w.finish()
	if w.err == nil {
		w.err = file.Sync()
	}
	if w.err == nil {
		_ = file.DropCached() // only a hint; the file is read again at the next start
	}
	if err := errors.Join(w.err, file.Close()); err != nil {
		return t, fmt.Errorf("write %s: %w", fsys.Path(t.name()), err)
	}
	if t.length == 0 {
		err = fsys.SyncDir(".")
	}
	return w.end, err
}

// removeOthers removes all table files except t's. One that reappears after a crash does no harm.
func (t tableFile) removeOthers(fsys disk.FS) error {
	names, err := fsys.List(".")
	for _, name := range names {
		if strings.HasPrefix(name, tableFilePrefix) && name != t.name() && err == nil {
			err = fsys.Remove(name)
		}
	}
	return err
}

// recordWriter writes one record. The caller appends to b, and calls spill from time to time.
type recordWriter struct {
	b   []byte
	err error

	ctx         context.Context
	file        disk.File
	end         tableFile
	writtenBack int64
	frames      []byte
}

// spill writes out b once it fills a frame. It returns false after an error.
func (w *recordWriter) spill() bool {
	if len(w.b) >= frameBytes {
		w.frameAll()
		w.write()
	}
	return w.err == nil
}

func (w *recordWriter) frameAll() {
	for rest := w.b; len(rest) > 0; rest = rest[min(len(rest), frameBytes):] {
		w.frame(rest[:min(len(rest), frameBytes)])
	}
	w.b = w.b[:0]
}

func (w *recordWriter) frame(p []byte) {
	start := len(w.frames)
	w.frames = append(wire.AppendU32(w.frames, uint32(len(p))), p...)
	w.end.crc = wire.CRC(w.end.crc, w.frames[start:])
	w.frames = wire.AppendU32(w.frames, w.end.crc)
}

func (w *recordWriter) write() {
	if w.err == nil {
		w.err = w.ctx.Err()
	}
	if w.err == nil {
		_, w.err = w.file.WriteAt(w.frames, w.end.length)
	}
	w.end.length += int64(len(w.frames))
	w.frames = w.frames[:0]
	if n := w.end.length - w.writtenBack; w.err == nil && n >= writebackBytes {
		w.err = w.file.StartWriteback(w.writtenBack, n)
		w.writtenBack += n
	}
}

func (w *recordWriter) finish() {
	w.frameAll()
	w.frame(nil)
	w.frames = append(w.frames, object.ZeroBlock[:paddingAt(w.end.length+int64(len(w.frames)))]...)
	w.write()
}

// paddingAt returns the distance from an offset to the next multiple of the block size.
func paddingAt(offset int64) int64 { return -offset & (disk.BlockBytes - 1) }

// recordReader reads the records of a table file. Read returns io.EOF at the end of each record.
type recordReader struct {
	file  disk.File
	table tableFile
	off   int64
	crc   uint32
	buf   []byte
	rest  []byte // of the current frame
}

func openTableFile(fsys disk.FS, t tableFile) (*recordReader, error) {
	r := &recordReader{table: t, buf: make([]byte, 4+frameBytes+4)}
	var err error
	if r.file, err = fsys.Open(t.name(), disk.ReadOnly); errors.Is(err, fs.ErrNotExist) {
		return nil, r.damage("the file is missing")
	} else if err != nil {
		return nil, err
	}
	if info, err := r.file.Stat(); err != nil || info.SizeBytes < t.length {
		if err == nil {
			r.off = info.SizeBytes
			err = r.damage("it is cut short")
		}
		return nil, errors.Join(err, r.file.Close())
	}
	return r, nil
}

func (r *recordReader) damage(reason string) error {
	return &damage{file: r.table.name(), offset: r.off, reason: reason}
}

func (r *recordReader) Read(p []byte) (int, error) {
	if len(r.rest) == 0 {
		if err := r.readFrame(); err != nil {
			return 0, err
		}
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (r *recordReader) readFrame() error {
	if err := r.readAt(r.buf[:4], r.off); err != nil {
		return err
	}
	n := int64(binary.LittleEndian.Uint32(r.buf))
	if n > frameBytes {
		return r.damage(fmt.Sprintf("a frame claims %d bytes", n))
	}
	if err := r.readAt(r.buf[4:n+8], r.off+4); err != nil {
		return err
	}
	if r.crc = wire.CRC(r.crc, r.buf[:4+n]); r.crc != binary.LittleEndian.Uint32(r.buf[4+n:]) {
		return r.damage("a frame's checksum is wrong")
	}
	if r.off, r.rest = r.off+n+8, r.buf[4:4+n]; n > 0 {
		return nil
	}
	if r.off += paddingAt(r.off); r.off == r.table.length && r.crc != r.table.crc {
		return r.damage("it does not belong to this checkpoint")
	}
	return io.EOF
}

func (r *recordReader) readAt(p []byte, off int64) error {
	if off+int64(len(p)) > r.table.length {
		return r.damage("a record is cut short")
	}
	if n, err := r.file.ReadAt(p, off); n < len(p) {
		return fmt.Errorf("read %d of %d bytes at %d: %w", n, len(p), off, err)
	}
	return nil
}
