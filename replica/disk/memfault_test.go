package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
)

// withBadSector creates the durable file "f" of three blocks, of which the second is unreadable.
func withBadSector(t *testing.T, m *Mem) File {
	t.Helper()
	f := create(t, m.FS(), "f")
	check(t, f.WriteSync(aligned(3*BlockBytes, 'a'), 0))
	check(t, m.FS().SyncDir("."))
	check(t, m.MakeUnreadable("f", BlockBytes+7))
	return f
}

func TestMem_UnreadableSector(t *testing.T) {
	read := func(off int64, n int) func(File) error {
		return func(f File) error { _, err := f.ReadAt(make([]byte, n), off); return err }
	}
	write := func(off int64, n int) func(File) error {
		return func(f File) error { _, err := f.WriteAt(fill(n, 'b'), off); return err }
	}
	for _, c := range []struct {
		name  string
		do    func(File) error
		err   error
		cured bool
	}{
		{"read before it", read(0, BlockBytes), nil, false},
		{"read after it", read(2*BlockBytes, BlockBytes), nil, false},
		{"read of its first byte", read(1, BlockBytes), syscall.EIO, false},
		{"read of its last byte", read(2*BlockBytes-1, 2), syscall.EIO, false},
		{"write before it", write(1, BlockBytes-1), nil, false},
		{"write of its start", write(BlockBytes, 512), syscall.EIO, false},
		{"write of its end", write(BlockBytes+1, 2*BlockBytes-1), syscall.EIO, false},
		{"write of all of it", write(BlockBytes-1, BlockBytes+2), nil, true},
		{"punch of a part", func(f File) error { return f.PunchHole(0, BlockBytes+1) }, syscall.EIO, false},
		{"punch of all of it", func(f File) error { return f.PunchHole(BlockBytes, BlockBytes) }, nil, true},
		{"truncation inside it", func(f File) error { return f.Truncate(BlockBytes + 1) }, syscall.EIO, false},
		{"truncation before it", func(f File) error { return f.Truncate(BlockBytes) }, nil, true},
		{"preallocation", func(f File) error { return f.Preallocate(3 * BlockBytes) }, nil, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := NewMem(1)
			f := withBadSector(t, m)
			if err := c.do(f); !errors.Is(err, c.err) {
				t.Fatalf("got %v, want %v", err, c.err)
			}
			check(t, f.Sync())
			m.Crash()
			check(t, m.FS().Rename("f", "g"))
			want := []Sector{{Path: "g", Offset: BlockBytes}}
			if c.cured {
				want = nil
			}
			if got := m.Unreadable(); !slices.Equal(got, want) {
				t.Errorf("bad sectors: %v, want %v", got, want)
			}
		})
	}
}

func TestMem_MakeUnreadableNeedsABlock(t *testing.T) {
	m := NewMem(1)
	withBadSector(t, m)
	if err := m.MakeUnreadable("g", 0); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing file: %v", err)
	}
	if err := m.MakeUnreadable("f", 3*BlockBytes); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("past the end: %v", err)
	}
}

// A repair that was not synced may be lost, and the old content never becomes readable.
func TestMem_CrashBringsBadSectorBack(t *testing.T) {
	outcomes(t, func(m *Mem) string {
		f := withBadSector(t, m)
		f.WriteAt(fill(BlockBytes, 'b'), BlockBytes)
		m.Crash()
		return fmt.Sprint(state(m.FS()), len(m.Unreadable()))
	}, "f=aba 0", "f=a.. 1")
}

func TestMem_Stall(t *testing.T) {
	for _, c := range []struct {
		end  func(*Mem)
		want error
	}{{(*Mem).Resume, nil}, {(*Mem).Crash, syscall.EIO}, {(*Mem).Kill, syscall.EIO}} {
		synctest.Test(t, func(t *testing.T) {
			m := NewMem(1)
			f := create(t, m.FS(), "f")
			m.Stall()
			done := make(chan error, 1)
			go func() { done <- f.Sync() }()
			synctest.Wait()
			if len(done) > 0 {
				t.Fatal("a stalled disk has answered")
			}
			c.end(m)
			if err := <-done; !errors.Is(err, c.want) {
				t.Errorf("got %v, want %v", err, c.want)
			}
		})
	}
}
