package drive

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"

	"trinas/nfsgw/nbd"
	"trinas/replica"
	"trinas/replica/volume"
)

const kib = 1 << 10

// openForPieces opens an image of 1 MiB, on a volume that gets small writes or does not.
func openForPieces(t *testing.T, smallWrites bool) (*node, volume.Attr, *disk) {
	n := &node{shared: newShared(t), number: 1}
	file := n.image("disk", 1024*kib)
	n.activate(file)
	splits := func(_ volume.ID, write volume.Op) bool {
		return smallWrites && write.File == file.File && len(write.Data) > 0
	}
	d, _ := connect(t, New(n, Options{ShouldSplit: splits})).open(t, "vms/disk")
	return n, file, d
}

// Goal: a large write is split only beside small ones, and only between blocks. It writes the same either way.
func TestDisk_Pieces(t *testing.T) {
	for _, c := range []struct {
		smallWrites    bool
		offset, length int
		want           []int
	}{
		{false, 0, 1024 * kib, []int{1024 * kib}},
		{true, 0, 1024 * kib, []int{256 * kib, 256 * kib, 256 * kib, 256 * kib}},
		{true, 4 * kib, 1020 * kib, []int{256 * kib, 256 * kib, 508 * kib}},
		{true, 8 * kib, 512*kib + 1, []int{256 * kib, 256*kib + 1}},
		{true, 0, 512*kib - 1, []int{512*kib - 1}},
		{true, 512, 768 * kib, []int{768 * kib}},
	} {
		n, file, d := openForPieces(t, c.smallWrites)
		var mu sync.Mutex
		var sizes []int
		n.before = func(_ context.Context, op *volume.Op) error {
			mu.Lock()
			defer mu.Unlock()
			if op.Kind == volume.Write {
				sizes = append(sizes, len(op.Data))
			}
			return nil
		}
		want := make([]byte, 1024*kib)
		p := want[c.offset:][:c.length]
		_, _ = rand.NewChaCha8([32]byte{}).Read(p) // it never fails
		if err := d.Write(t.Context(), int64(c.offset), slices.Clone(p), nil, 0); err != nil {
			t.Fatal(err)
		}
		if slices.Sort(sizes); !slices.Equal(sizes, c.want) {
			t.Errorf("%+v: the pieces have %v bytes", c, sizes)
		}
		if !bytes.Equal(n.content(file), want) {
			t.Errorf("%+v: the image differs from what was written", c)
		}
	}
}

// Goal: a write fails if any piece does. It gets no reply if any piece has no outcome, so that the client sends it again.
func TestDisk_PieceFails(t *testing.T) {
	for piece := range uint64(4) {
		for cause, want := range map[error]error{replica.ErrNoVolume: syscall.EIO, replica.ErrClosed: nbd.ErrNoReply} {
			n, _, d := openForPieces(t, true)
			ctx, cancel := context.WithCancel(t.Context())
			n.before = func(_ context.Context, op *volume.Op) error {
				if op.Kind != volume.Write || op.Offset != piece*pieceBytes {
					return nil
				}
				cancel() // spares the pause before a request is put off
				return cause
			}
			if err := d.Write(ctx, 0, make([]byte, 1024*kib), nil, 0); !errors.Is(err, want) {
				t.Errorf("piece %d fails with %q: the write gets %v, want %v", piece, cause, err, want)
			}
			cancel()
		}
	}
}
