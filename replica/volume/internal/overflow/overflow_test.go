package overflow

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// Goal: whichever of a file's changes the disk refuses, reads see all of them, a sync succeeds only when the disk has them all, and the
// memory is accounted for. Method: random changes, beside a model, on a disk that refuses operations at random.
func TestOverflow_Model(t *testing.T) {
	const size = 24 * disk.BlockBytes
	for seed := range uint64(100) {
		rng, mem := rand.New(rand.NewPCG(seed, 1)), disk.NewMem(seed)
		refusals := 0.5
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if strings.Contains(" create mkdir write truncate punch ", " "+op+" ") && rng.Float64() < refusals {
				return syscall.EDQUOT
			}
			return nil
		})
		o := New(mem.FS(), size)
		f, _, err := o.Create("objects/00/file")
		model := make([]byte, size)
		expect := func(r io.ReaderAt, off, end int) {
			t.Helper()
			got := bytes.Repeat([]byte{0xff}, end-off)
			n, err := r.ReadAt(got, int64(off))
			if clear(got[n:]); err != nil && err != io.EOF || !bytes.Equal(got, model[off:end]) {
				t.Fatalf("seed %d: bytes %d to %d differ from the model: %v", seed, off, end, err)
			}
		}
		for step := 0; step < 60 && err == nil; step++ {
			off := rng.IntN(size)
			end := off + 1 + rng.IntN(size-off)
			switch rng.IntN(6) {
			case 0:
				off, end = off&^(disk.BlockBytes-1), int(extent.BlocksOf(uint64(end)))*disk.BlockBytes
				clear(model[off:end])
				err = f.PunchHole(int64(off), int64(end-off))
			case 1:
				clear(model[off:])
				err = f.Truncate(int64(off))
			case 2:
				err = o.Drain(rng.IntN(2) == 0)
			default:
				p := bytes.Repeat([]byte{byte(1 + rng.IntN(2))}, end-off)
				copy(model[off:], p)
				_, err = f.WriteAt(p, int64(off))
			}
			expect(f, off, end)
			expect(f, 0, size)
			if synced := f.Sync(); synced == nil {
				expect(f.file, 0, size)
			} else if !errors.Is(synced, ErrNoSpace) || o.Bytes() == 0 {
				t.Fatalf("seed %d: sync with %d bytes of overflow: %v", seed, o.Bytes(), synced)
			}
		}
		refusals = 0
		if err := errors.Join(err, o.Drain(true), f.Sync()); err != nil || o.Bytes() != 0 {
			t.Fatalf("seed %d: with space again %d bytes of overflow are left: %v", seed, o.Bytes(), err)
		}
		expect(f.file, 0, size)
	}
}

// Goal: a replay on a copy-on-write disk without a free byte needs no space for what the disk holds already.
func TestOverflow_ReplayNeedsNoSpace(t *testing.T) {
	mem := disk.NewMem(1)
	mem.SetCopyOnWrite(true)
	o := New(mem.FS(), 1)
	f, _, err := o.Create("file")
	if err != nil {
		t.Fatal(err)
	}
	data := bytes.Repeat([]byte{7}, 2*extent.Bytes)
	_, first := f.WriteAt(data, 0)
	mem.FillUp()
	_, again := f.WriteAt(data, 0)
	if err := errors.Join(first, again); err != nil || !o.IsFull() {
		t.Fatalf("%d bytes of overflow: %v", o.Bytes(), err)
	}
	if err := errors.Join(o.Drain(true), f.Sync()); err != nil || o.Bytes() != 0 {
		t.Errorf("%d bytes of overflow are left: %v", o.Bytes(), err)
	}
}
