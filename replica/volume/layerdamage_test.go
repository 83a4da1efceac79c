package volume

import (
	"errors"
	"math"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// TestLayers_Damage: a damaged block that lies below is given to no read, no write of a part of it and no merge before it is repaired with
// what another replica has. Who reads what is left gets it, and is told.
func TestLayers_Damage(t *testing.T) {
	fsys := disk.NewMem(2).FS()
	good, r := newRig(t, disk.NewMem(1).FS()), newRig(t, fsys)
	good.v.MarkConsistent(0)
	r.v.MarkConsistent(0)
	f := good.must(in(rootDir, Create, "f"))
	good.must(on(f, Write).data(0, patchless(3*disk.BlockBytes)))
	good.must(snap(Snapshot, "s", f))
	good.must(on(f, Write).data(0, patchless(disk.BlockBytes)))
	good.must(snap(Snapshot, "t", f))
	r.follow(good)
	upper := r.v.table.inodes[f.File].top.below.id

	damaged := func(what string, id ObjectID, err error) {
		t.Helper()
		bad, is := errors.AsType[*BadBlock](err)
		if !is || bad.File != id || r.v.Path(bad.File) != "f" {
			t.Fatalf("%s: %v, path %q", what, err, r.v.Path(id))
		}
		extent, err := good.v.ReadExtent(bad.File, 0)
		must(t, err)
		if left, err := r.v.RepairFrom(ExtentAt{ID: bad.File}, extent, math.MaxUint64); left != 0 || err != nil {
			t.Fatalf("%s: %d blocks are left, %v", what, left, err)
		}
	}
	flip(t, fsys, f.File, disk.BlockBytes+7)
	read := on(f, Read).read(10, 3*disk.BlockBytes)
	_, err := r.v.Query(&read)
	damaged("read", f.File, err)
	flip(t, fsys, f.File, disk.BlockBytes+7)
	write := on(f, Write).data(disk.BlockBytes+100, []byte("x"))
	_, err = r.v.Prepare(&write)
	damaged("write", f.File, err)
	r.prepared(write)
	good.follow(r)

	r.must(snap(DeleteSnapshot, "s", f))
	flip(t, fsys, upper, 7)
	_, err = r.v.NextGCStep()
	damaged("merge", upper, err)
	r.tidy()
	good.follow(r)
	compare(t, r.v, good)
	if len(r.v.table.layers) != 2 {
		t.Errorf("%d layers", len(r.v.table.layers))
	}

	r.checkpoint()
	flip(t, fsys, f.File, 7)
	told := 0
	left, err := Open(fsys, Options{Rescue: func(*BadBlock) { told++ }})
	must(t, err)
	left.MarkConsistent(0)
	if res, err := left.Query(&read); err != nil || res.Count != 3*disk.BlockBytes-10 || told != 1 {
		t.Errorf("rescue: %d bytes, told %d times, %v", res.Count, told, err)
	}
}

// patchless returns n bytes, none of them 0.
func patchless(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i%251) + 1
	}
	return b
}

// TestLayers_Lost: of an object below that is gone or cut short no zeros are read.
func TestLayers_Lost(t *testing.T) {
	for name, lose := range map[string]func(fsys disk.FS, path string) error{
		"gone": func(fsys disk.FS, path string) error { return fsys.Remove(path) },
		"short": func(fsys disk.FS, path string) error {
			file, err := fsys.Open(path, disk.ReadWrite)
			return errors.Join(err, file.Truncate(disk.BlockBytes))
		},
	} {
		r, f := layered(t)
		r.checkpoint()
		r.v.CloseClean()
		must(t, lose(r.v.fs, object.Path(f.File)))
		read := on(f, Read).read(disk.BlockBytes+10, 20)
		if res, err := r.v.Query(&read); err == nil {
			t.Errorf("%s: read %q, %v", name, res.Data, err)
		}
	}
}
