package blockdev

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/test/need"
)

// Goal: small and large requests get the model's rate, and an idle device saves up no time.
func TestDevice_Rate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rate = 100 << 20
		d := &Device{model: Model{BytesPerSecond: rate}}
		for _, size := range []int{SectorBytes, 1 << 20} {
			time.Sleep(time.Minute)
			began := time.Now()
			for range rate / size {
				d.seek(0, size)
			}
			if took := time.Since(began); (took - time.Second).Abs() > 3*transferSlack {
				t.Errorf("a second's bytes take %s in requests of %d", took, size)
			}
		}
	})
}

// Goal: a power cut keeps what was flushed and loses some of the rest, and a bad sector fails until it is written.
func TestDevice(t *testing.T) {
	const half = 64 * SectorBytes
	d, err := Open(t.Context(), filepath.Join(t.TempDir(), "device"), 2*half)
	if err != nil {
		need.Unavailable(t, "this machine has no loop device over FUSE: %v", err)
	}
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	open := func() *os.File {
		f, err := os.OpenFile(d.Path, os.O_RDWR|syscall.O_DIRECT, 0)
		must(nil, err)
		t.Cleanup(func() { f.Close() })
		return f
	}
	t.Cleanup(func() { must(nil, d.Close()) })
	d.SetModel(Model{Volatile: true})
	ones, got, f := disk.AlignedBytes(half), disk.AlignedBytes(2*half), open()
	copy(ones, bytes.Repeat([]byte{1}, half))
	must(f.WriteAt(ones, 0))
	must(nil, f.Sync())
	must(f.WriteAt(ones, half))
	must(nil, errors.Join(d.CutPower(rand.New(rand.NewPCG(1, 1))), d.PowerOn(t.Context())))
	if _, err := f.WriteAt(ones, half); err == nil {
		t.Error("the device from before the cut takes writes")
	}

	f = open()
	must(f.ReadAt(got, 0))
	if kept := bytes.Count(got[half:], []byte{1}); !bytes.Equal(got[:half], ones) || kept == 0 || kept == half || d.Flushes() != 1 {
		t.Errorf("after %d flushes, flushed data is lost, or %d of %d other bytes are kept", d.Flushes(), kept, half)
	}
	d.MakeUnreadable(SectorBytes)
	if _, err := f.ReadAt(got, 0); !errors.Is(err, syscall.EIO) {
		t.Errorf("the read of a bad sector gives %v", err)
	}
	must(f.WriteAt(ones, 0))
	must(f.ReadAt(got, 0))
	if d.TakeStall() <= 0 {
		t.Error("the image file has taken no time")
	}
}
