package volume

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// slowDisk makes some operations of a Mem disk take a second, in virtual time.
func slowDisk(mem *disk.Mem, slow func(op, name string) bool) (count *atomic.Int64) {
	count = &atomic.Int64{}
	mem.OnOp(func(op, name string, _, _ int64) error {
		if slow(op, name) {
			count.Add(1)
			time.Sleep(time.Second)
		}
		return nil
	})
	return count
}

// backgroundRig returns a volume whose background goroutines run, with an image of 16 MiB. Nothing of
// it is in memory.
func backgroundRig(t *testing.T) (*rig, *disk.Mem, Attr) {
	mem := disk.NewMem(1)
	mem.SetZFSReplay(true)
	r := newRig(t, mem.FS())
	f := r.must(in(rootDir, Create, "disk"))
	for num := range uint64(16) {
		r.must(on(f, Write).data(num*ExtentBytes, bytes.Repeat([]byte("data"), ExtentBytes/4)))
	}
	r.checkpoint()
	r.open(mem.FS(), Options{})
	r.v.MarkConsistent(0)
	var running sync.WaitGroup
	running.Go(func() { must(t, r.v.RunBackground(t.Context())) })
	t.Cleanup(running.Wait)
	synctest.Wait()
	return r, mem, f
}

func freeBytes(t *testing.T, mem *disk.Mem) uint64 {
	space, err := mem.FS().Space()
	must(t, err)
	return space.FreeBytes
}

// Goal: Apply does not wait while the file system frees blocks, reads see zeros at once, and the
// space is reclaimed afterwards.
func TestBackground_Frees(t *testing.T) {
	for name, free := range map[string]func(f Attr) []Op{
		"discard": func(f Attr) []Op { return []Op{on(f, Deallocate).read(0, 16*ExtentBytes)} },
		"truncate": func(f Attr) []Op {
			return []Op{on(f, SetAttr).set(SetAttrs{Size: new(uint64(0))}), on(f, SetAttr).set(SetAttrs{Size: new(uint64(ExtentBytes))})}
		},
		"remove": func(Attr) []Op { return []Op{in(rootDir, Remove, "disk")} },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, mem, f := backgroundRig(t)
				before, began := freeBytes(t, mem), time.Now()
				steps := slowDisk(mem, func(op, name string) bool {
					return (op == "punch" || op == "truncate") && strings.HasPrefix(name, object.TopDir)
				})
				for _, op := range free(f) {
					r.do(op)
					must(t, r.v.RemoveDeferred())
				}
				if data := r.ask(on(f, Read).read(0, ExtentBytes)).Data; time.Since(began) > 0 || len(bytes.Trim(data, "\x00")) > 0 {
					t.Errorf("it took %v, or old data is still visible", time.Since(began))
				}
				time.Sleep(time.Hour)
				if freed := freeBytes(t, mem) - before; freed < 16*ExtentBytes || steps.Load() < 16 {
					t.Errorf("%d bytes were freed in %d steps", freed, steps.Load())
				}
			})
		})
	}
}

// Goal: a write into a range whose punch is pending survives the punch, and the rest of its block is zeros.
func TestBackground_WriteIntoPendingPunch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, mem, f := backgroundRig(t)
		slowDisk(mem, func(op, _ string) bool { return op == "punch" })
		r.must(on(f, Deallocate).read(0, 16*ExtentBytes))
		r.must(on(f, Write).data(15*ExtentBytes+2, []byte("new")))
		r.checkpoint()
		mem.Crash()
		r.open(mem.FS(), Options{})
		r.v.MarkConsistent(0)
		if got := r.ask(on(f, Read).read(15*ExtentBytes, 6)).Data; string(got) != "\x00\x00new\x00" {
			t.Errorf("read %q", got)
		}
		sameObjects(t, mem.FS(), r.v)
	})
}

// Goal: on ZFS, neither a guest's fstrim nor its writes into the discarded ranges cost a sync each, and
// those writes survive a power cut. The punches may be pending or done by then.
func TestBackground_TrimOnZFS(t *testing.T) {
	for _, pause := range []time.Duration{0, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			r, mem, f := backgroundRig(t)
			var syncs atomic.Int64
			slowDisk(mem, func(op, _ string) bool {
				if op == "sync" {
					syncs.Add(1)
				}
				return op == "punch"
			})
			const ranges, stride = 128, 2 * PunchBytes
			for i := range uint64(ranges) {
				r.must(on(f, Write).data(i*stride+PunchBytes, []byte("in use")))
				r.must(on(f, Deallocate).read(i*stride, PunchBytes))
			}
			time.Sleep(pause)
			for i := uint64(ranges - 1); i > ranges*3/4; i-- {
				r.must(on(f, Write).data(i*stride+512, bytes.Repeat([]byte("new!"), disk.BlockBytes)))
			}
			if syncs.Load() > 2 {
				t.Errorf("with a pause of %v: %d syncs", pause, syncs.Load())
			}
			want := bytes.Clone(r.ask(on(f, Read).read(15*ExtentBytes, ExtentBytes)).Data)
			r.checkpoint()
			mem.Crash()
			r.open(mem.FS(), Options{})
			r.v.MarkConsistent(0)
			if !bytes.Equal(r.ask(on(f, Read).read(15*ExtentBytes, ExtentBytes)).Data, want) {
				t.Errorf("with a pause of %v: the power cut has changed the image", pause)
			}
		})
	}
}

// Goal: a write of whole blocks reads no checksums, and those of its neighbours survive. For a
// partial write they are read when its entry is logged.
func TestBackground_ColdChecksums(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, mem, f := backgroundRig(t)
		reads := slowDisk(mem, func(op, name string) bool { return op == "read" && strings.HasPrefix(name, object.SumsDir) })
		for num := range uint64(8) {
			r.must(on(f, Write).data(num*ExtentBytes+disk.BlockBytes, bytes.Repeat([]byte{1}, disk.BlockBytes)))
		}
		if reads.Load() > 0 {
			t.Errorf("%d reads of checksums for whole blocks", reads.Load())
		}

		partial := on(f, Write).data(9*ExtentBytes+512, []byte("sector"))
		entry, err := partial.Encode(nil)
		must(t, err)
		r.v.NoteEntries([]Entry{{r.index + 1, entry}})
		time.Sleep(time.Minute)
		began := time.Now()
		if r.must(partial); time.Since(began) > 0 {
			t.Errorf("a partial write waited %v for its checksums", time.Since(began))
		}

		r.checkpoint()
		mem.OnOp(nil)
		again := &rig{t: t, term: 1, log: r.log}
		again.open(mem.FS(), Options{})
		if known := checkSums(t, again.v); known != 2*extent.Blocks {
			t.Errorf("%d checksums of two extents are known", known)
		}
	})
}
