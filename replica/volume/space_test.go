package volume

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// file makes a file and gives it; write writes to it.
func (r *rig) file(name string) Attr {
	r.t.Helper()
	return r.do(Op{Kind: Create, File: RootID, Gen: 1, Name: name, Cred: root}).Obj.After
}

func (r *rig) write(f Attr, off uint64, data []byte) {
	r.t.Helper()
	if res := r.do(Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: off, Data: data, Cred: root}); res.Err != OK {
		r.t.Fatalf("write at %d: errno %d", off, res.Err)
	}
}

// Goal: what takes no space of the disk is known to take none, and the rest how much.
func TestVolume_Takes(t *testing.T) {
	r := newRig(t, disk.NewMem(1).FS())
	one := bytes.Repeat([]byte{1}, disk.BlockBytes)
	f, empty, cut := r.file("f"), r.file("empty"), r.file("cut")
	r.write(f, disk.BlockBytes, one)
	r.write(cut, 0, one)
	size := uint64(0)
	r.do(Op{Kind: SetAttr, File: cut.File, Gen: cut.Gen, Cred: root, Set: SetAttrs{Size: &size}})
	for _, c := range []struct {
		what  string
		op    Op
		bytes uint64
		file  bool
	}{
		{"over a block", Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: disk.BlockBytes, Data: one}, 0, false},
		{"part of a block", Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: disk.BlockBytes + 7, Data: one[:9]}, 0, false},
		{"half beside it", Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: disk.BlockBytes + 7, Data: one}, disk.BlockBytes, false},
		{"around it", Op{Kind: Write, File: f.File, Gen: f.Gen, Data: bytes.Repeat(one, 3)}, 2 * disk.BlockBytes, false},
		{"zeros", Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: 1 << 20, Data: make([]byte, 1<<20)}, 0, false},
		{"so far that checksums need a file", Op{Kind: Write, File: f.File, Gen: f.Gen, Offset: 1 << 20, Data: one}, disk.BlockBytes, true},
		{"the first of a file", Op{Kind: Write, File: empty.File, Gen: empty.Gen, Data: one}, disk.BlockBytes, true},
		{"the first after a cut", Op{Kind: Write, File: cut.File, Gen: cut.Gen, Data: one}, disk.BlockBytes, false},
		{"no such file", Op{Kind: Write, File: 99, Gen: 1, Data: one}, 0, false},
		{"another file", Op{Kind: Create, File: RootID, Gen: 1, Name: "new"}, disk.BlockBytes, true},
		{"a removal", Op{Kind: Remove, File: RootID, Gen: 1, Name: "f"}, 0, false},
	} {
		if bytes, file := r.v.SpaceNeeded(&c.op); bytes != c.bytes || file != c.file {
			t.Errorf("%s: takes %d bytes, a file: %t; want %d, %t", c.what, bytes, file, c.bytes, c.file)
		}
	}
}

// Goal: a checkpoint without space is put off, and costs nothing: the volume continues, the last one stands, what was written in vain is
// given back, and the next one with space is as good as ever. Method: power cuts after each.
func TestCheckpoint_NoSpace(t *testing.T) {
	for _, crashes := range []string{"full", "after"} {
		t.Run(crashes, func(t *testing.T) {
			mem := disk.NewMem(3)
			r := newRig(t, mem.FS())
			f := r.file("f")
			for i := range 30 {
				r.file(fmt.Sprintf("%s%d", strings.Repeat("n", 200), i))
			}
			r.write(f, 0, bytes.Repeat([]byte{1}, 1<<20))
			if _, err := r.v.Checkpoint(t.Context()); err != nil {
				t.Fatal(err)
			}
			s, err := mem.FS().Space()
			if err != nil {
				t.Fatal(err)
			}
			used := int64(s.TotalBytes - s.FreeBytes)
			for left := range int64(5) {
				mem.SetSpace(used + left*disk.BlockBytes)
				r.write(f, 0, bytes.Repeat([]byte{byte(2 + left)}, 1<<20))
				_, err := r.v.Checkpoint(t.Context())
				if err == nil {
					break
				}
				if s, _ := mem.FS().Space(); !errors.Is(err, ErrNoSpace) || s.FreeBytes != uint64(left*disk.BlockBytes) {
					t.Fatalf("with %d blocks left: %v, and then %d bytes", left, err, s.FreeBytes)
				}
			}
			mem.SetSpace(0)
			if crashes == "after" {
				if _, err := r.v.Checkpoint(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			want, err := r.v.Digest(true)
			if err != nil {
				t.Fatal(err)
			}
			mem.Crash()
			r.open(mem.FS(), Options{})
			if got, err := r.v.Digest(true); err != nil || got != want {
				t.Errorf("after a power cut the volume is another one: %v", err)
			}
		})
	}
}

// Goal: when descriptors are short everything that nobody uses is closed, nothing of it is lost, and a failed sync of that is the end of the
// replica as any other.
func TestVolume_CloseIdle(t *testing.T) {
	mem := disk.NewMem(4)
	r := newRig(t, mem.FS())
	var files []Attr
	for i := range 20 {
		files = append(files, r.file(fmt.Sprint(i)))
		r.write(files[i], 0, []byte{byte(i + 1)})
	}
	if s := r.v.Stat(); s.OpenObjects != 20 || s.DirtyObjects != 20 {
		t.Fatalf("%+v", s)
	}
	r.v.CloseIdle()
	if s := r.v.Stat(); s.OpenObjects != 0 || s.DirtyObjects != 0 {
		t.Errorf("closed all: %+v", s)
	}
	if _, err := r.v.Checkpoint(t.Context()); err != nil {
		t.Fatal(err)
	}
	want, _ := r.v.Digest(true)
	mem.Crash()
	r.open(mem.FS(), Options{})
	if got, err := r.v.Digest(true); err != nil || got != want {
		t.Errorf("after a power cut the files are others: %v", err)
	}

	r.write(files[3], 0, []byte("x"))
	mem.OnOp(func(op, name string, _, _ int64) error {
		if op == "sync" && strings.Contains(name, object.TopDir) {
			return syscall.EIO
		}
		return nil
	})
	r.v.CloseIdle()
	mem.OnOp(nil)
	if _, err := r.v.Checkpoint(t.Context()); !errors.Is(err, syscall.EIO) {
		t.Errorf("a checkpoint after a sync that failed: %v", err)
	}
}

// Goal: the volumes of a node keep no more objects open together than they may, however many there are.
func TestOpened(t *testing.T) {
	opened := object.NewLimit(10)
	var rigs []*rig
	for range 4 {
		fs := disk.NewMem(5).FS()
		r := newRig(t, fs)
		r.open(fs, Options{Opened: opened})
		rigs = append(rigs, r)
	}
	for i := range 20 {
		for _, r := range rigs {
			r.write(r.file(fmt.Sprint(i)), 0, []byte{1})
			if n := opened.Count(); n > 10+int64(len(rigs)) {
				t.Fatalf("%d objects are open", n)
			}
		}
	}
	if !opened.Crowded() {
		t.Error("it is not crowded")
	}
	for _, r := range rigs {
		r.v.CloseIdle()
	}
	if n := opened.Count(); n != 0 || opened.Crowded() {
		t.Errorf("%d objects are open, and nobody uses any", n)
	}
}
