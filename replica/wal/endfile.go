package wal

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"

	"trinas/replica/disk"
)

// The file "end" names a frame that is known to be durable. It reveals a log that has lost whole
// frames, such as one whose newest segment was replaced by an older copy. The file is written in
// the background and never synced, so it may lag, be invalid or be missing. None of that is an
// error. Little endian:
//
//	 0          8         12        16         24         32
//	+----------+---------+---------+----------+----------+
//	| magic    | version | CRC-32C | log id   | frame    |
//	+----------+---------+---------+----------+----------+
//
// The CRC covers everything after it.
const (
	endName    = "end"
	endMagic   = "trinaEND"
	endVersion = 1
	endBytes   = 32
)

// RecordEnd asks the preparer to write the number of the newest durable frame to the file "end", if
// that number has changed. It does not wait for the disk.
func (l *Log) RecordEnd() {
	frame := l.durableFrame.Load()
	l.mu.Lock()
	defer l.mu.Unlock()
	if frame != l.endWanted {
		l.endWanted = frame
		l.prepare.Signal()
	}
}

// writeEnd writes the file "end". The caller holds l.mu, which is released during the I/O.
func (l *Log) writeEnd() {
	l.endWritten = l.endWanted
	b := encodeEnd(l.id, l.endWanted)
	l.mu.Unlock()
	defer l.mu.Lock()
	err := l.openEnd()
	if err == nil {
		_, err = l.endFile.WriteAt(b, 0)
	}
	if err != nil && !disk.IsNoSpace(err) {
		// Writing a part of an unreadable block fails. The next attempt creates a new file.
		_ = l.fs.Remove(endName)
	}
}

// openEnd keeps the file open for as long as it has its name. On ZFS, the first write after each Open
// costs a sync (disk.File).
func (l *Log) openEnd() (err error) {
	if l.endFile != nil {
		named, nameErr := l.fs.Stat(endName)
		if open, err := l.endFile.Stat(); nameErr == nil && err == nil && open.Inode == named.Inode {
			return nil
		}
	}
	l.closeEnd()
	l.endFile, err = l.fs.Open(endName, disk.Create)
	return err
}

func (l *Log) closeEnd() {
	if l.endFile != nil {
		_ = l.endFile.Close() // the file may be invalid
		l.endFile = nil
	}
}

func encodeEnd(logID, frame uint64) []byte {
	le := binary.LittleEndian
	b := appendWords(le.AppendUint32(le.AppendUint32([]byte(endMagic), endVersion), 0), logID, frame)
	le.PutUint32(b[12:], crc32.Checksum(b[16:], castagnoli))
	return b
}

// recordedEnd returns the frame that the file "end" names, or 0.
func (l *Log) recordedEnd() uint64 {
	b, err := disk.ReadFile(l.fs, endName)
	if err != nil || len(b) < endBytes {
		return 0
	}
	id, frame := binary.LittleEndian.Uint64(b[16:]), binary.LittleEndian.Uint64(b[24:])
	if string(b[:endBytes]) != string(encodeEnd(id, frame)) || id != l.id && l.id != 0 {
		return 0
	}
	return frame
}

// dropStaleEnd durably removes the file "end" if it names a discarded frame, because that frame's
// number will be used again.
func (l *Log) dropStaleEnd() error {
	if l.recordedEnd() <= l.w.frame {
		return nil
	}
	if err := l.fs.Remove(endName); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return l.fs.SyncDir(".")
}
