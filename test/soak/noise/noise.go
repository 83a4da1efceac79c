// Package noise provides incompressible data of any size that can be generated again, so that it
// can be checked without a second copy. It must never hold more than a chunk in memory.
package noise

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
)

// chunkBytes is how much is generated from one key.
const chunkBytes = 1 << 20

// Data is a sequence of bytes that depends only on its name.
type Data struct {
	Name      string
	SizeBytes int64
}

// ReaderAt returns a reader of the bytes from an offset to the end.
func (d Data) ReaderAt(offset int64) io.Reader { return &reader{Data: d, offset: offset} }

// Reader returns a reader of all bytes.
func (d Data) Reader() io.Reader { return d.ReaderAt(0) }

type reader struct {
	Data
	offset int64
	chunk  [chunkBytes]byte
	rest   []byte // the unread part of chunk
}

func (r *reader) Read(b []byte) (int, error) {
	if r.offset >= r.SizeBytes {
		return 0, io.EOF
	}
	if len(r.rest) == 0 {
		key := sha256.Sum256(fmt.Append(nil, r.Name, "/", r.offset/chunkBytes))
		_, _ = rand.NewChaCha8(key).Read(r.chunk[:]) // it cannot fail
		r.rest = r.chunk[r.offset%chunkBytes:]
	}
	n := copy(b[:min(int64(len(b)), r.SizeBytes-r.offset)], r.rest)
	r.rest, r.offset = r.rest[n:], r.offset+int64(n)
	return n, nil
}

// Check reads r to its end, and returns an error unless it has exactly these bytes.
func (d Data) Check(r io.Reader) error {
	right, got, want := d.Reader(), make([]byte, chunkBytes), make([]byte, chunkBytes)
	for offset := int64(0); ; offset += chunkBytes {
		n, err := io.ReadFull(r, got)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return fmt.Errorf("read %s at byte %d: %w", d.Name, offset+int64(n), err)
		}
		m, _ := io.ReadFull(right, want) // it can only end
		switch {
		case n < m:
			return fmt.Errorf("%s has %d bytes instead of %d", d.Name, offset+int64(n), d.SizeBytes)
		case n > m:
			return fmt.Errorf("%s has more than its %d bytes", d.Name, d.SizeBytes)
		case !bytes.Equal(got[:n], want[:n]):
			return fmt.Errorf("%s is wrong in the MiB at byte %d", d.Name, offset)
		case n < chunkBytes:
			return nil
		}
	}
}
