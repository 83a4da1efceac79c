package volume

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/wire"
)

// noteFile holds the last VerifyNote as of the checkpoint: its CRC-32C, and then its bytes. It is not part of
// the replicated state. A replica that lacks it, or has an older one, asks the others.
const (
	noteFile = "verified"
	noteNew  = "verified.new"
)

// note is the last VerifyNote applied here. Guarded by Volume.mu; saved by its gate.
type note struct {
	index, saved uint64 // of its entry; 0: it is from the file
	data         []byte
}

// Note returns the last VerifyNote that this replica knows, nil for none.
func (v *Volume) Note() []byte {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return slices.Clone(v.note.data)
}

// readNote reads the file, and treats an unreadable one as missing. The other replicas have the note, or the
// next verification writes one.
func (v *Volume) readNote() {
	b, err := disk.ReadFile(v.fs, noteFile)
	if errors.Is(err, fs.ErrNotExist) {
		return
	}
	if err == nil && (len(b) < 4 || wire.CRC(0, b[4:]) != binary.LittleEndian.Uint32(b)) {
		err = &damage{reason: "its checksum is wrong"}
	}
	if err != nil {
		v.opt.Log.Warn("cannot read when this replica was verified last", "event", "verify-note-lost",
			"volume", v.info.Name, "path", v.fs.Path(noteFile), "err", err)
		return
	}
	v.note.data, v.noteOnDisk = b[4:], b
}

// saveNote writes a note that is newer than the file. The caller holds the gate, and has written the
// checkpoint that the note belongs to. A replay of the log restores a newer note.
func (v *Volume) saveNote() error {
	v.mu.RLock()
	n := v.note
	v.mu.RUnlock()
	if n.index == n.saved {
		return nil
	}
	file, err := v.fs.Open(noteNew, disk.Create)
	if err != nil {
		return err
	}
	content := append(wire.AppendU32(nil, wire.CRC(0, n.data)), n.data...)
	_, err = file.WriteAt(content, 0)
	if err == nil {
		err = file.Truncate(int64(4 + len(n.data)))
	}
	if err := errors.Join(err, file.Sync(), file.Close()); err != nil {
		return err
	}
	if err := v.fs.Rename(noteNew, noteFile); err != nil {
		return err
	}
	v.noteOnDisk = content
	v.mu.Lock()
	v.note.saved = n.index
	v.mu.Unlock()
	return v.fs.SyncDir(".")
}
