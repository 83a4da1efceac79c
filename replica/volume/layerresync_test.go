package volume

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/test/need"
	"trinas/test/seeds"
)

// TestRestore_Layers: a replica that was away gets snapshots and clones, and what was freed and moved meanwhile, from one that continues
// changing them; a crash before any operation on its disk has it begin again. It then holds the same, and nothing else.
func TestRestore_Layers(t *testing.T) {
	need.LongRun(t)
	restored, crashes, fetched, used := 0, 0, uint64(0), uint64(0)
	for _, seed := range seeds.List(t, 1, 15) {
		good, play := newRig(t, disk.NewMem(seed).FS()), newPlayer(seed)
		good.v.MarkConsistent(0)
		play.more = func() (Op, bool) { return snapshots(play, good) }
		step := func() {
			op := play.next()
			if _, err := good.v.Prepare(&op); err != nil {
				t.Fatal(err)
			}
			play.saw(op, good.do(op))
		}
		mem, rng := disk.NewMem(seed+1000), rand.New(rand.NewPCG(seed, 4))
		mem.SetZFSReplay(seed%4 >= 2)
		must(t, Make(mem.FS(), Info{ID: 7, Name: "vmstore", Created: testTime}, []byte("conf")))
		until, crashed := 0, false
		mem.OnOp(func(string, string, int64, int64) error {
			if until--; until == 0 {
				crashed = true
				mem.Crash()
			}
			return nil
		})
		for range 12 {
			crashed = false
			must(t, mem.FS().SyncDir("."))
			away, err := Open(mem.FS(), Options{OpenObjects: 3, DirtyObjects: 3})
			must(t, err)
			// It has applied some more than its checkpoint has, and sometimes makes another.
			index, _ := away.Applied()
			for stop := index + rng.Uint64N(60); index < min(stop, good.index); {
				index++
				_, err := away.Apply(index, 1, good.log[index-2])
				must(t, err)
			}
			if rng.IntN(3) == 0 {
				_, err := away.Checkpoint(t.Context())
				must(t, err)
			}
			for range 20 + rng.IntN(60) {
				step()
			}
			image, at, err := good.v.EncodeTable()
			must(t, err)
			if rng.IntN(2) == 0 {
				until = 1 + rng.IntN(60)
			}
			err = away.Restore(t.Context(), image, func(_ context.Context, id FileID, off uint64, p []byte) error {
				if rng.IntN(4) == 0 {
					step()
				}
				return good.v.ReadObject(id, off, p)
			}, func(done, total uint64) {
				if done == total {
					fetched += total
				}
			})
			until = 0
			if crashed {
				crashes++
				_ = away.Close()
				continue
			}
			must(t, err)
			restored++
			used += good.v.Stat().UsedBytes
			for at++; at <= good.index; at++ {
				_, err := away.Apply(at, 1, good.log[at-2])
				must(t, err)
			}
			away.MarkConsistent(good.index)
			if len(away.objects.SuspectOffsets())+len(away.BadExtents()) > 0 { // a source was fetched after its local merge
				failsWhereItDiffers(t, away, good.v)
				must(t, away.Close())
				break
			}
			compare(t, away, good)
			must(t, errors.Join(away.RemoveDeferred(), good.v.RemoveDeferred()))
			sameObjects(t, mem.FS(), away)
			checkSums(t, away)
			must(t, away.Close())
		}
	}
	if restored < 30 || crashes < 20 || fetched > used {
		t.Errorf("%d resyncs, %d crashes, %d bytes fetched of %d", restored, crashes, fetched, used)
	}
	t.Logf("%d resyncs, %d crashes, %d bytes fetched of %d", restored, crashes, fetched, used)
}

// failsWhereItDiffers checks that a replica serves no wrong byte, and asks for the repair of the others.
func failsWhereItDiffers(t *testing.T, v, good *Volume) {
	t.Helper()
	got, want := make([]byte, ExtentBytes), make([]byte, ExtentBytes)
	for row := range v.table.rows(0) {
		x := row.ext()
		if x == nil {
			continue
		}
		for e := range x.From(0) {
			holes := x.Holes(nil, e.Offset(), e.Offset()+ExtentBytes)
			_, _, err := good.objects.ReadAt(row.id, want, int64(e.Offset()), false, holes)
			must(t, err)
			_, _, err = v.objects.ReadAt(row.id, got, int64(e.Offset()), true, holes)
			_, suspect := v.objects.SuspectOffsets()[row.id]
			suspect = suspect || slices.Contains(v.BadExtents(), ExtentAt{row.id, e.Offset()})
			if e.Blocks > 0 && !bytes.Equal(got, want) && (err == nil || !suspect) {
				t.Errorf("extent %d of object %x differs; suspect: %v, read: %v", e.Num, row.id, suspect, err)
			}
		}
	}
}

// TestRestore_Freed: blocks that were freed while a replica was away are holes there, too, though nothing of them was fetched: also
// when the file has no layers any more.
func TestRestore_Freed(t *testing.T) {
	large := bytes.Repeat([]byte("old "), MaxIOBytes/4)
	for name, meanwhile := range map[string]func(r *rig, f, clone Attr){
		"half merged": func(r *rig, f, clone Attr) {
			r.do(in(rootDir, Remove, "clone"))
			r.do(snap(DeleteSnapshot, "s", f))
			for range 2 { // the clone's layer, and one extent
				op, err := r.v.NextGCStep()
				must(r.t, err)
				if res := r.do(*op); res.Err != OK {
					r.t.Fatal(res.Err)
				}
			}
			if l := r.v.table.inodes[f.File].top; l == nil || l.ext.Blocks != extent.Blocks {
				r.t.Fatal("it is not half merged")
			}
		},
		"trimmed, then merged": func(r *rig, f, clone Attr) {
			for _, f := range []Attr{f, clone} {
				r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(100))}))
			}
			r.must(snap(DeleteSnapshot, "s", f))
			if r.tidy() == 0 || r.v.table.inodes[f.File].top == nil {
				r.t.Fatal("nothing was trimmed")
			}
			r.do(in(rootDir, Remove, "clone"))
			r.tidy()
			if r.v.table.layered() {
				r.t.Fatal("layers are left")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			good, away := newRig(t, disk.NewMem(1).FS()), newRig(t, disk.NewMem(2).FS())
			good.v.MarkConsistent(0)
			f := good.must(in(rootDir, Create, "f"))
			for _, off := range []uint64{0, 1 << 20, 2 << 20} {
				good.must(on(f, Write).data(off, large))
			}
			good.must(snap(Snapshot, "s", f))
			for _, off := range []uint64{0, 1 << 20} {
				good.must(on(f, Write).data(off, large))
			}
			clone := good.must(Op{Kind: Clone, File: f.File, Gen: f.Gen, Name: "s"}.to(rootDir, "clone"))
			away.follow(good)
			meanwhile(good, f, clone)
			image, _, err := good.v.EncodeTable()
			must(t, err)
			var total uint64
			must(t, away.v.Restore(t.Context(), image,
				func(_ context.Context, id FileID, off uint64, p []byte) error { return good.v.ReadObject(id, off, p) },
				func(_, all uint64) { total = all }))
			compare(t, away.v, good)
			if total > ExtentBytes {
				t.Errorf("%d bytes were fetched", total)
			}
		})
	}
}
