// Package localfile is the command line's side of an import or export: a sparse file, a block
// device or a pipe on this machine.
//
// It must never present part of a file as the whole, and never overwrite anything unless asked to.
//
// Floor 2.
package localfile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"
)

// blockBytes is the smallest run of zeros that becomes a hole.
const blockBytes = 4096

var zeros [1 << 20]byte

func isZero(p []byte) bool { return bytes.Equal(p, zeros[:len(p)]) }

// isBlockDevice reports whether a mode is that of a block device.
func isBlockDevice(m fs.FileMode) bool { return m.Type() == fs.ModeDevice }

// isTerminal does not use File.Fd, which would make the file blocking.
func isTerminal(f *os.File) (is bool) {
	if raw, err := f.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { is = term.IsTerminal(int(fd)) }) // a closed file is none
	}
	return is
}

// cause strips the operation and the path from an error of the os package.
func cause(err error) error {
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno
	}
	return err
}

// errDeviceBusy explains EBUSY from opening a block device exclusively.
var errDeviceBusy = errors.New("the device is mounted or in use: unmount it first")

// Source reads a file without its holes and its runs of zeros. It is a control.Source.
type Source struct {
	// SizeBytes is the expected length, and -1 if that is unknown. For a pipe, the caller may set it.
	SizeBytes int64
	// DataBytes is the space that a regular file occupies, and 0 for anything else.
	DataBytes uint64
	// Mode has the permission bits for a copy.
	Mode uint32
	// Boundary is an offset that no piece crosses. The caller may set it.
	Boundary int64

	name    string
	r       io.Reader
	file    *os.File    // nil for a pipe
	opened  fs.FileInfo // of a regular file
	offset  int64
	dataEnd int64 // the end of the run of data that offset is in
	stopped <-chan struct{}
}

// Open opens a file, a block device or a named pipe. The name "-" stands for stdin.
func Open(ctx context.Context, name string, stdin io.Reader) (*Source, error) {
	s := &Source{SizeBytes: -1, Mode: 0o640, name: name, r: stdin, stopped: ctx.Done()}
	var err error
	if name == "-" {
		s.name = "standard input"
	} else if s.r, err = openSource(name); err != nil {
		return nil, fmt.Errorf("read %s: %w", name, err)
	}
	if f, ok := s.r.(*os.File); ok {
		if err := s.examine(f); err != nil {
			s.Close()
			return nil, fmt.Errorf("read %s: %w", s.name, err)
		}
	}
	return s, nil
}

func openSource(name string) (*os.File, error) {
	flags := os.O_RDONLY | unix.O_NOCTTY
	if info, err := os.Stat(name); err == nil && isBlockDevice(info.Mode()) {
		flags |= os.O_EXCL
	}
	f, err := os.OpenFile(name, flags, 0)
	switch {
	case errors.Is(err, unix.EBUSY):
		return nil, errDeviceBusy
	case err != nil:
		return nil, fmt.Errorf("%w: give a readable file on this machine, or - for a pipe", cause(err))
	}
	return f, nil
}

// examine finds out whether f can be read by offset.
func (s *Source) examine(f *os.File) error {
	info, err := f.Stat()
	switch {
	case err != nil:
		return cause(err)
	case info.IsDir():
		return errors.New("it is a directory: give a file")
	case isTerminal(f):
		return errors.New("it is a terminal: give a file, or pipe the data in")
	case info.Mode()&fs.ModeCharDevice != 0:
		return errors.New("it is a character device, which may never end: pipe its data through head -c SIZE")
	}
	if at, err := f.Seek(0, io.SeekCurrent); err != nil || at != 0 {
		return nil // a pipe, or a file of which another program has read a part
	}
	s.file = f
	if s.SizeBytes, err = f.Seek(0, io.SeekEnd); err != nil {
		return cause(err)
	}
	if info.Mode().IsRegular() {
		var stat unix.Stat_t
		if err := unix.Fstat(int(f.Fd()), &stat); err != nil {
			return err
		}
		s.opened, s.Mode = info, uint32(info.Mode().Perm()&0o644|0o600)
		s.DataBytes = uint64(min(stat.Blocks*512, s.SizeBytes))
	}
	return nil
}

// CanRepeat reports whether a later command can read the same data again.
func (s *Source) CanRepeat() bool { return s.file != nil }

// Close closes the file.
func (s *Source) Close() {
	if f, ok := s.r.(*os.File); ok && f != os.Stdin {
		f.Close() // it was only read
	}
}

// Next returns the next piece that is not all zeros. After the last one, it returns the file's size
// and io.EOF. The length of buf is a multiple of 4 KiB.
func (s *Source) Next(buf []byte) (offset uint64, data []byte, err error) {
	for {
		select {
		case <-s.stopped:
			return 0, nil, context.Canceled
		default:
		}
		data, err := s.read(buf)
		if err == io.EOF {
			if err = s.checkEnd(); err == nil {
				return uint64(s.offset), nil, io.EOF
			}
		}
		if err != nil {
			return 0, nil, fmt.Errorf("read %s: %w", s.name, err)
		}
		start := s.offset
		s.offset += int64(len(data))
		if skipped, data := trimZeros(data); len(data) > 0 {
			return uint64(start) + uint64(skipped), data, nil
		}
	}
}

// read returns the bytes at s.offset, after moving that past any hole.
func (s *Source) read(buf []byte) ([]byte, error) {
	if s.file == nil {
		n, err := io.ReadFull(s.r, buf[:s.pieceBytes(buf)])
		switch {
		case s.SizeBytes >= 0 && s.offset+int64(n) > s.SizeBytes:
			return nil, fmt.Errorf("it has more than the expected %d bytes: check --size", s.SizeBytes)
		case n > 0 && err == io.ErrUnexpectedEOF:
			err = nil
		}
		return buf[:n], cause(err)
	}
	if s.offset >= s.dataEnd {
		s.seekData()
	}
	if s.offset >= s.SizeBytes {
		return nil, io.EOF
	}
	n, err := s.file.ReadAt(buf[:min(s.dataEnd-s.offset, s.pieceBytes(buf))], s.offset)
	if err == io.EOF {
		err = errSourceChanged
	}
	return buf[:n], cause(err)
}

// pieceBytes returns the most that the piece at s.offset may have. Aligned pieces become whole extents of
// the volume.
func (s *Source) pieceBytes(buf []byte) int64 {
	length := int64(len(buf)) - s.offset%int64(len(buf))
	if s.offset < s.Boundary {
		return min(length, s.Boundary-s.offset)
	}
	return length
}

// seekData finds the next run of data, in whole blocks even if the file system's are smaller. Where holes
// cannot be found, all the rest is one run.
func (s *Source) seekData() {
	s.dataEnd = s.SizeBytes
	start, err := s.file.Seek(s.offset, unix.SEEK_DATA)
	if errors.Is(err, unix.ENXIO) {
		s.offset = s.SizeBytes
	}
	if err != nil {
		return
	}
	s.offset = min(max(s.offset, start/blockBytes*blockBytes), s.SizeBytes)
	if end, err := s.file.Seek(start, unix.SEEK_HOLE); err == nil && end > start {
		s.dataEnd = min((end+blockBytes-1)/blockBytes*blockBytes, s.SizeBytes)
	}
}

var errSourceChanged = errors.New("it was changed during the import: stop the program that writes it, and try again")

// interruptWait is how long the end of a pipe waits for a signal. Ctrl-C ends the whole pipeline,
// and the end of the data can arrive before this process has handled its own signal.
const interruptWait = 200 * time.Millisecond

// checkEnd refuses an end of the data that may not be the end of the file.
func (s *Source) checkEnd() error {
	switch {
	case s.opened != nil:
		now, err := s.file.Stat()
		if err == nil && (now.Size() != s.SizeBytes || !now.ModTime().Equal(s.opened.ModTime())) {
			return errSourceChanged
		}
		return cause(err)
	case s.offset == s.SizeBytes:
		return nil
	case s.SizeBytes >= 0:
		return fmt.Errorf("it ended after %d of the expected %d bytes: check the program that writes it", s.offset, s.SizeBytes)
	case s.offset == 0:
		return errors.New("it is empty: check the program that writes it")
	}
	select {
	case <-s.stopped:
		return context.Canceled
	case <-time.After(interruptWait):
		return nil
	}
}

// trimZeros removes the blocks of zeros from both ends of p. skipped counts those at its start.
func trimZeros(p []byte) (skipped int, rest []byte) {
	for len(p) > 0 && isZero(p[:min(len(p), blockBytes)]) {
		p, skipped = p[min(len(p), blockBytes):], skipped+blockBytes
	}
	for len(p) > 0 {
		last := (len(p) - 1) / blockBytes * blockBytes
		if !isZero(p[last:]) {
			break
		}
		p = p[:last]
	}
	return skipped, p
}
