package volume

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// checkSums fails the test unless each checksum that the volume knows is its block's; known counts them.
func checkSums(t *testing.T, v *Volume) (known int) {
	t.Helper()
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	for row := range v.table.rows(0) {
		x := row.ext()
		if x == nil || x.Empty() {
			continue
		}
		o, err := v.objects.Acquire(row.id, false)
		if err != nil {
			continue // it holds nothing
		}
		for off := int64(0); off < 2*ExtentBytes; off += disk.BlockBytes {
			var b [disk.BlockBytes]byte
			sum, err := o.File.Sum(off)
			if err == nil && sum != 0 {
				known++
				err = o.File.Block(&b, off)
			}
			if err != nil {
				t.Fatal(err)
			}
			if sum != 0 && !object.Matches(b[:], sum) {
				t.Fatalf("object %d at %d: the checksum is %#x, the block's is %#x", row.id, off, sum, v.objects.SumOf(b[:]))
			}
		}
		v.objects.Release(o)
	}
	return known
}

// flip changes one byte of an object behind the volume.
func flip(t testing.TB, fsys disk.FS, id FileID, off int64) {
	t.Helper()
	file, err := fsys.Open(object.Path(id), disk.ReadWrite)
	must(t, err)
	b := make([]byte, 1)
	_, err = file.ReadAt(b, off)
	must(t, err)
	b[0] ^= 0x10
	_, err = file.WriteAt(b, off)
	must(t, errors.Join(err, file.Close()))
}

// bad returns the block that a read of a file says is damaged, -1 for none.
func (r *rig) bad(f Attr, off uint64, n uint32) int64 {
	r.t.Helper()
	op := on(f, Read).read(off, n)
	_, err := r.v.Query(&op)
	b, is := errors.AsType[*BadBlock](err)
	if err != nil && !is {
		r.t.Fatal(err)
	}
	if !is {
		return -1
	}
	return int64(b.Offset)
}

// TestSums_Operations: whatever changes a file, all of its bytes that hold something have a checksum, the right one, with
// few of them in memory and with many, before and after a restart. Method: random writes, holes and sizes, then one byte of
// every block is changed.
func TestSums_Operations(t *testing.T) {
	for seed := range uint64(6) {
		rng := rand.New(rand.NewPCG(seed, 0))
		fsys := disk.NewMem(1).FS()
		r := newRig(t, fsys)
		_ = r.v.Close()
		opt := Options{SummedExtents: 1 + int(seed%3)*1000}
		r.open(fsys, opt)
		r.v.MarkConsistent(0)
		var files []Attr
		reach := []uint64{object.SmallBytes, 2 * object.SmallBytes, 4 << 20} // one stays small, one grows out of that, one is large at once
		for i, most := range reach {
			f := r.must(in(rootDir, Create, fmt.Sprint(i)))
			files = append(files, f)
			r.must(on(f, Write).data(most/2, patches(rng, 1001)))
		}
		for i, f := range files {
			most := reach[i]
			for range 60 {
				off := rng.Uint64N(most - 1)
				data := patches(rng, 1+rng.IntN(int(min(most-off, 400<<10))))
				switch rng.IntN(6) {
				case 0:
					r.must(on(f, SetAttr).set(SetAttrs{Size: &off}))
				case 1:
					r.must(on(f, Write).data(off, make([]byte, len(data))))
				case 2:
					r.must(on(f, Write).data(off&^4095, data))
				case 3:
					r.checkpoint()
				default:
					r.must(on(f, Write).data(off, data))
				}
			}
		}
		for range 2 {
			checkSums(t, r.v)
			s := r.v.objects
			if s.PagesInMemory() > opt.SummedExtents+2 {
				t.Errorf("the checksums of %d extents are in memory", s.PagesInMemory())
			}
			for i, f := range files {
				if _, err := fsys.Stat(s.SumsPath(f.File)); (err != nil) != (i == 0) {
					t.Errorf("seed %d: the checksums of a file of %d bytes at most have a file of their own: %t", seed, reach[i], err == nil)
				}
				r.flipEach(fsys, rng, f)
			}
			r.checkpoint()
			_ = r.v.Close()
			r.log = nil
			r.open(fsys, opt)
			r.v.MarkConsistent(0)
		}
	}
}

// flipEach changes a byte of each block of a file that holds something, and back, and has the file read meanwhile.
func (r *rig) flipEach(fsys disk.FS, rng *rand.Rand, f Attr) {
	r.t.Helper()
	info, err := fsys.Stat(object.Path(f.File))
	must(r.t, err)
	end, x := min(uint64(info.SizeBytes), r.attr(f).SizeBytes), &r.v.table.inodes[f.File].ext
	for b := uint64(0); b < extent.BlocksOf(end); b++ {
		if !x.Allocated(b) {
			continue
		}
		at := int64(b*disk.BlockBytes + rng.Uint64N(min(disk.BlockBytes, end-b*disk.BlockBytes)))
		flip(r.t, fsys, f.File, at)
		if got := r.bad(f, uint64(at), 1); got != int64(b*disk.BlockBytes) {
			r.t.Fatalf("file %d: byte %d was changed, and %d is said to be bad", f.File, at, got)
		}
		flip(r.t, fsys, f.File, at)
	}
}

// TestSums_Repair: a damaged block is never read, also not in part, nor given to another replica, nor made good by a write to
// a part of it; the right bytes heal it, others do not, and a write of the whole block does.
func TestSums_Repair(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	r := newRig(t, fsys)
	r.v.MarkConsistent(0)
	f := r.must(in(rootDir, Create, "f"))
	good := bytes.Repeat([]byte("trinas!"), 1<<20/7+1)[:1<<20]
	r.must(on(f, Write).data(0, good))
	repairAll := func(b []byte) int {
		left, err := r.v.RepairFrom(ExtentAt{ID: f.File}, b, math.MaxUint64)
		must(t, err)
		return left
	}
	flip(t, fsys, f.File, 5000)
	if r.bad(f, 0, 4096) != -1 || r.bad(f, 0, 4097) != 4096 || r.bad(f, 8000, 100) != 4096 || r.bad(f, 8192, 4096) != -1 {
		t.Error("not just the damaged block is damaged")
	}
	if err := r.v.ReadObject(f.File, 0, make([]byte, 1<<20)); !isBad(err) {
		t.Errorf("given to another replica: %v", err)
	}
	other := bytes.Clone(good)
	other[5000]++
	if left := repairAll(other); left != 1 || r.bad(f, 4096, 1) != 4096 {
		t.Errorf("wrong bytes leave %d blocks", left)
	}
	if left := repairAll(good); left != 0 || !bytes.Equal(r.ask(on(f, Read).read(0, 1<<20)).Data, good) {
		t.Errorf("the right bytes leave %d blocks", left)
	}
	flip(t, fsys, f.File, 5000)
	r.must(on(f, Write).data(6000, []byte("a part")))
	if r.bad(f, 6000, 6) != 4096 {
		t.Error("a write of a part has made the block good")
	}
	r.must(on(f, Write).data(4096, good[4096:8192]))
	if got := r.ask(on(f, Read).read(0, 1<<20)); !bytes.Equal(got.Data, good) {
		t.Error("a write of all of the block has not made it good")
	}
	if _, err := r.v.RepairFrom(ExtentAt{ID: 99}, good, math.MaxUint64); err != nil {
		t.Errorf("a file that is gone: %v", err)
	}
}

// TestSums_Older: a version that knows no checksums changes a file and makes a checkpoint, then this one comes back: what
// it finds has no checksums, until a verification gives them. Method: the directory sums is away meanwhile. Without a
// checkpoint of the older one the log brings them up to date.
func TestSums_Older(t *testing.T) {
	for _, saves := range []bool{false, true} {
		t.Run(fmt.Sprintf("checkpoint %t", saves), func(t *testing.T) {
			fsys := disk.NewMem(1).FS()
			r := newRig(t, fsys)
			f := r.must(in(rootDir, Create, "f"))
			r.must(on(f, Write).data(0, bytes.Repeat([]byte("a"), 1<<20)))
			small := r.must(in(rootDir, Create, "small"))
			r.must(on(small, Write).data(0, bytes.Repeat([]byte("a"), 5000)))
			r.checkpoint()
			all := checkSums(t, r.v)
			_ = r.v.Close()
			must(t, fsys.Rename(object.SumsDir, "away"))
			r.open(fsys, Options{})
			r.must(on(f, Write).data(8192, bytes.Repeat([]byte("b"), 8192)))
			r.must(on(small, Write).data(1, []byte("b")))
			if saves {
				r.checkpoint()
			}
			_ = r.v.Close()
			must(t, fsys.RemoveAll(object.SumsDir))
			must(t, fsys.Rename("away", object.SumsDir))
			r.open(fsys, Options{})
			r.v.MarkConsistent(0)
			want := all
			if saves {
				want = 0
			}
			if known := checkSums(t, r.v); known != want || all != 258 {
				t.Errorf("%d checksums of %d count, want %d", known, all, want)
			}
			r.verifyAll()
			if known := checkSums(t, r.v); known != want {
				t.Errorf("%d checksums after a comparison that nobody has confirmed", known)
			}
			r.confirmAll()
			if known := checkSums(t, r.v); known != all {
				t.Errorf("%d checksums after a verification", known)
			}
			r.must(on(f, Write).data(0, []byte("c")))
			r.checkpoint()
			if names, err := fsys.List(object.SumsDir); err != nil || len(names) != 3 {
				t.Errorf("%q, %v", names, err)
			}
		})
	}
}
