package volume

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

func benchFile(b *testing.B, sizeBytes int) (*rig, Attr) {
	r := newRig(b, disk.OS(b.TempDir()))
	r.v.MarkConsistent(0)
	f := r.must(in(rootDir, Create, "f"))
	data := bytes.Repeat([]byte("x"), 1<<20)
	for off := 0; off < sizeBytes; off += len(data) {
		r.must(on(f, Write).data(uint64(off), data))
	}
	return r, f
}

func BenchmarkApply_Write4K(b *testing.B) {
	r, f := benchFile(b, 64<<20)
	op := on(f, Write).data(0, bytes.Repeat([]byte("y"), 4096)).by(1, 1)
	op.Cred = Cred{UID: 0, Groups: []uint32{1, 2}}
	var buf []byte
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		op.Offset = uint64(i*7919%(64<<8)) * 4096
		op.ID.XID++
		op.Time++
		buf, _ = op.Encode(buf[:0])
		r.index++
		if _, err := r.v.Apply(r.index, 1, buf); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkApply_Write1M(b *testing.B) {
	r, f := benchFile(b, 64<<20)
	op := on(f, Write).data(0, bytes.Repeat([]byte("y"), 1<<20)).by(1, 1)
	var buf []byte
	b.ReportAllocs()
	b.SetBytes(1 << 20)
	for i := 0; b.Loop(); i++ {
		op.Offset = uint64(i%64) << 20
		op.ID.XID++
		buf, _ = op.Encode(buf[:0])
		r.index++
		if _, err := r.v.Apply(r.index, 1, buf); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkQuery_Read4K(b *testing.B) {
	r, f := benchFile(b, 64<<20)
	op := on(f, Read).read(0, 4096)
	op.Data = make([]byte, 0, 4096)
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		op.Offset = uint64(i*7919%(64<<8)) * 4096
		if res, err := r.v.Query(&op); err != nil || len(res.Data) != 4096 {
			b.Fatal(err)
		}
	}
}

func BenchmarkApply_CreateInBigDirectory(b *testing.B) {
	r := newRig(b, disk.OS(b.TempDir()))
	for i := range 100_000 {
		r.must(in(rootDir, Create, fmt.Sprintf("file%d", i)))
	}
	op := in(rootDir, Create, "").by(1, 1)
	var buf []byte
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		op.Name = fmt.Sprintf("new%d", i)
		op.ID.XID++
		buf, _ = op.Encode(buf[:0])
		r.index++
		if _, err := r.v.Apply(r.index, 1, buf); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkCheckpoint_Pause measures how long Apply waits for a checkpoint of 100,000 files, each
// with one block.
func BenchmarkCheckpoint_Pause(b *testing.B) {
	r := newRig(b, disk.OS(b.TempDir()))
	for i := range 100_000 {
		f := r.must(in(rootDir, Create, fmt.Sprintf("file%d", i)))
		r.v.table.inodes[f.File].ext.Set(0, 1, true, r.index)
	}
	var image []byte
	b.ReportAllocs()
	for b.Loop() {
		image = r.v.appendImage(make([]byte, 0, len(image)+len(image)/8+4096), nil)
	}
	b.ReportMetric(float64(len(image)), "bytes")
}

// snapped returns a file with so many snapshots, of which each has an even part of what there is, here and there.
func snapped(b *testing.B, snapshots int) (*rig, Attr) {
	r, f := benchFile(b, 64<<20)
	data := bytes.Repeat([]byte("z"), 4096)
	for i := range snapshots {
		r.must(snap(Snapshot, fmt.Sprint("s", i), f))
		for at := i; at < 64<<8; at += snapshots + 1 {
			r.must(on(f, Write).data(uint64(at)*4096, data))
		}
	}
	for off := uint64(0); off < 64<<20; off += MaxIOBytes { // into the kernel's memory
		r.ask(on(f, Read).read(off, MaxIOBytes))
	}
	return r, f
}

// BenchmarkQuery_Layers reads with 30 snapshots, whose blocks lie next to each other in other objects, and with none.
func BenchmarkQuery_Layers(b *testing.B) {
	for _, snapshots := range []int{0, 30} {
		r, f := snapped(b, snapshots)
		for _, n := range []uint32{4 << 10, 256 << 10} {
			b.Run(fmt.Sprintf("%d snapshots/%d KiB", snapshots, n>>10), func(b *testing.B) {
				op := on(f, Read).read(0, n)
				op.Data = make([]byte, 0, n)
				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					op.Offset = uint64(i*7919%(63<<8)) * 4096
					if res, err := r.v.Query(&op); err != nil || len(res.Data) != int(n) {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkApply_Snapped writes blocks for the first time since a snapshot, and again.
func BenchmarkApply_Snapped(b *testing.B) {
	r, f := benchFile(b, 64<<20)
	op := on(f, Write).data(0, bytes.Repeat([]byte("y"), 4096))
	var buf []byte
	write := func(b *testing.B, first bool) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			if first && i%(64<<8) == 0 { // takes next to nothing of the whole
				r.must(snap(Rollback, "s", f))
				r.tidy()
			}
			op.Offset = uint64(i*7919%(64<<8)) * 4096
			buf, _ = op.Encode(buf[:0])
			r.index++
			if _, err := r.v.Apply(r.index, 1, buf); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.Run("no snapshot", func(b *testing.B) { write(b, false) })
	r.must(snap(Snapshot, "s", f))
	b.Run("first write since one", func(b *testing.B) { write(b, true) })
	b.Run("later", func(b *testing.B) { write(b, false) })
}

// BenchmarkApply_Snapshot makes and deletes snapshots of a file with 100 MiB, and with 100 GiB.
func BenchmarkApply_Snapshot(b *testing.B) {
	for _, gib := range []float64{0.1, 100} {
		b.Run(fmt.Sprint(gib, " GiB"), func(b *testing.B) {
			r := newRig(b, disk.NewMem(1).FS())
			f := r.must(in(rootDir, Create, "f"))
			r.v.table.inodes[f.File].ext.Set(0, uint64(gib*1024)*extent.Blocks, true, r.index)
			for b.Loop() {
				r.must(snap(Snapshot, "s", f))
				r.must(snap(DeleteSnapshot, "s", f))
			}
		})
	}
}

// BenchmarkOpen_Large opens a TiB with 30 snapshots, each of which has two runs in a tenth of the extents.
func BenchmarkOpen_Large(b *testing.B) {
	fsys := disk.OS(b.TempDir())
	r := newRig(b, fsys)
	f := r.must(in(rootDir, Create, "disk"))
	r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(1 << 40))}))
	must(b, r.v.Plant(f.File, slices.Values([]Run{{Offset: 0, End: 1 << 40}})))
	for day := range uint64(30) {
		r.must(snap(Snapshot, fmt.Sprint("day", day), f))
		must(b, r.v.Plant(f.File, func(yield func(Run) bool) {
			for off := day % 10 * ExtentBytes; off < 1<<40 && yield(Run{Offset: off, End: off + 16<<10}) && yield(Run{Offset: off + 64<<10, End: off + 80<<10}); {
				off += 10 * ExtentBytes
			}
		}))
	}
	r.checkpoint()
	for b.Loop() {
		v, err := Open(fsys, Options{})
		must(b, err)
		must(b, v.Close())
	}
}
