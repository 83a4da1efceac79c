package volume

import (
	"bytes"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/test/need"
	"trinas/test/seeds"
)

// resyncRig plays both sides of a resync that follows the log. The source keeps changing.
type resyncRig struct {
	t      *testing.T
	rng    *rand.Rand
	source *rig
	play   *player
	mem    *disk.Mem
	away   *Volume

	opsUntilCrash int
	crashed       bool
	received      uint64
}

func newResyncRig(t *testing.T, seed uint64) *resyncRig {
	r := &resyncRig{t: t, rng: rand.New(rand.NewPCG(seed, 5)), source: newRig(t, disk.NewMem(seed).FS()), play: newPlayer(seed), mem: disk.NewMem(seed + 1000)}
	r.mem.SetZFSReplay(seed%4 >= 2)
	r.source.v.MarkConsistent(0)
	r.play.spread, r.play.more = true, func() (Op, bool) { return snapshots(r.play, r.source) }
	must(t, Make(r.mem.FS(), r.source.v.Info(), []byte("conf")))
	r.mem.OnOp(func(string, string, int64, int64) error {
		if r.opsUntilCrash--; r.opsUntilCrash == 0 {
			if r.crashed = true; r.rng.IntN(2) == 0 {
				r.mem.Kill()
			} else {
				r.mem.Crash()
			}
		}
		return nil
	})
	r.reopen()
	return r
}

func (r *resyncRig) reopen() {
	if r.away != nil {
		_ = r.away.Close() // its disk may have crashed
	}
	r.crashed, r.opsUntilCrash = false, 0
	must(r.t, r.mem.FS().SyncDir("."))
	v, err := Open(r.mem.FS(), Options{OpenObjects: 3, DirtyObjects: 3, SummedExtents: 4})
	must(r.t, err)
	v.objects.SetBackground(true)
	r.away = v
}

// ok reports whether the replica is still running. Only a crash may cause an error.
func (r *resyncRig) ok(err error) bool {
	r.t.Helper()
	if err != nil && !r.crashed {
		r.t.Fatal(err)
	}
	return !r.crashed
}

func (r *resyncRig) guestsWork(operations int) {
	for range operations {
		op := r.play.next()
		r.play.saw(op, r.source.prepared(op))
	}
}

func (r *resyncRig) adopt() bool {
	table, err := r.source.v.FreezeTable()
	must(r.t, err)
	r.guestsWork(r.rng.IntN(3))
	received, err := r.away.ReceiveTable(bytes.NewReader(table.encode()), table.EncodedBytes())
	return r.ok(err) && r.ok(r.away.Adopt(r.t.Context(), received))
}

func (r *resyncRig) applyUpTo(index uint64) bool {
	for v := r.away; v.applied < index; {
		if !r.ok(v.ApplyFetched(v.applied+1, 1, r.source.log[v.applied-1])) {
			return false
		}
	}
	return true
}

// fetch fetches a batch. meanwhile runs before and after the source reads.
func (r *resyncRig) fetch(limitBytes uint64, meanwhile func()) bool {
	for _, request := range r.away.PlanFetch(limitBytes) {
		encoded := request.Encode(nil)
		meanwhile()
		answer, err := r.source.v.AnswerCheckedBlocks(encoded, nil)
		must(r.t, err)
		meanwhile()
		_, received, err := request.StoreChecked(answer)
		if r.received += received; !r.ok(err) {
			return false
		}
	}
	return true
}

func (r *resyncRig) incomplete() bool {
	_, incomplete := r.away.Missing()
	return incomplete
}

// resync continues the resync, with a new table or from the log. It returns false after a crash.
func (r *resyncRig) resync(newTable bool) bool {
	end, err := r.away.BeginResync(r.t.Context())
	defer end()
	if !r.ok(err) || newTable && !r.adopt() {
		return false
	}
	for r.incomplete() || r.away.applied < r.source.index {
		if !r.incomplete() { // a local merge among the last entries can add missing extents
			if !r.applyUpTo(r.source.index) {
				return false
			}
			continue
		}
		if r.away.MarkConsistent(0); r.away.Consistent() {
			r.t.Fatal("an incomplete replica counts as consistent")
		}
		if !r.applyUpTo(r.source.index-r.rng.Uint64N(4)) || !r.fetch(r.rng.Uint64N(128<<10), func() { r.guestsWork(r.rng.IntN(3)) }) {
			return false
		}
		if r.rng.IntN(4) == 0 {
			if _, err := r.away.Checkpoint(r.t.Context()); !r.ok(err) {
				return false
			}
		}
	}
	return true
}

// Goal: a resync that follows the log ends with the source's bytes, checksums and objects, although
// the source writes, truncates, snapshots and merges all the time. Method: a crash before any disk
// operation, after which the replica continues from its checkpoint, with the log or a newer table.
func TestResync_FollowsWithCrashes(t *testing.T) {
	need.LongRun(t)
	resumed, finished := 0, 0
	for _, seed := range seeds.List(t, 1, 24) {
		r := newResyncRig(t, seed)
		for range 5 {
			r.guestsWork(40 + r.rng.IntN(80))
			for newTable := true; ; newTable = r.rng.IntN(3) == 0 {
				if r.rng.IntN(4) > 0 {
					r.opsUntilCrash = 1 + r.rng.IntN(400)
				}
				if r.resync(newTable) {
					break
				}
				if r.reopen(); r.incomplete() {
					resumed++
				}
				r.guestsWork(r.rng.IntN(20))
			}
			r.opsUntilCrash = 0
			finished++
			if r.away.MarkConsistent(r.source.index); !r.away.Consistent() {
				t.Fatalf("seed %d: the replica is not consistent after its resync", seed)
			}
			compare(t, r.away, r.source)
			checkSums(t, r.away)
			_, err := r.away.Checkpoint(t.Context()) // only these two free the sources of local merges
			must(t, err)
			must(t, r.away.removeOrphans(t.Context()))
			sameObjects(t, r.mem.FS(), r.away)
		}
		must(t, r.away.Close())
	}
	if resumed < finished/4 {
		t.Errorf("%d of %d resyncs were resumed after a crash", resumed, finished)
	}
}

// scatteredRig returns a rig whose replica has missed one small write in each of 8 full extents.
func scatteredRig(t *testing.T) (*resyncRig, Attr) {
	r := newResyncRig(t, 1)
	t.Cleanup(func() { _ = r.away.Close() })
	f := r.source.must(in(rootDir, Create, "disk"))
	for num := range uint64(8) {
		r.source.must(on(f, Write).data(num*ExtentBytes, bytes.Repeat([]byte("old "), ExtentBytes/4)))
	}
	r.applyUpTo(r.source.index)
	for num := range uint64(8) {
		r.source.must(on(f, Write).data(num*ExtentBytes+num*disk.BlockBytes, []byte("new")))
	}
	_, err := r.away.BeginResync(t.Context())
	must(t, err)
	table, err := r.source.v.FreezeTable()
	must(t, err)
	received, err := r.away.ReceiveTable(bytes.NewReader(table.encode()), table.EncodedBytes())
	must(t, errors.Join(err, r.away.Adopt(t.Context(), received)))
	return r, f
}

// Goal: only the blocks that differ are transferred, and a restart keeps the progress.
func TestResync_OnlyChangedBlocks(t *testing.T) {
	r, _ := scatteredRig(t)
	r.fetch(3*ExtentBytes, func() {})
	_, err := r.away.Checkpoint(t.Context())
	must(t, err)
	r.mem.Crash()
	r.reopen()
	if left, _ := r.away.Missing(); left != 5*ExtentBytes {
		t.Errorf("%d bytes are missing after the restart, want 5 MiB", left)
	}
	r.fetch(math.MaxUint64, func() {})
	if r.received != 8*disk.BlockBytes || r.incomplete() {
		t.Errorf("%d bytes were received for 8 changed blocks; incomplete: %t", r.received, r.incomplete())
	}
	compare(t, r.away, r.source)
}

// Goal: a resync that began with a newer release can be finished from an older one, which sends no entries.
func TestResync_FinishedByRestore(t *testing.T) {
	r, _ := scatteredRig(t)
	image, _, err := r.source.v.EncodeTable()
	must(t, err)
	must(t, r.away.Restore(t.Context(), image, func(_ context.Context, id FileID, off uint64, p []byte) error {
		return r.source.v.ReadObject(id, off, p)
	}, func(_, _ uint64) {}))
	if r.incomplete() {
		t.Error("extents are still missing")
	}
	compare(t, r.away, r.source)
}

// Goal: an indirect entry whose data the source cannot send changes the table as the write did, and
// its extent is fetched afterwards.
func TestResync_EntryWithoutData(t *testing.T) {
	r, f := scatteredRig(t)
	r.fetch(math.MaxUint64, func() {})
	op := on(f, Write).data(20*ExtentBytes, bytes.Repeat([]byte("late"), ExtentBytes/4))
	r.source.must(op)
	entry := r.source.log[r.source.index-2]
	record := newIndirectRecord(f.File, entry[:len(entry)-ExtentBytes], ExtentBytes)
	for block := range uint64(extent.Blocks) {
		record.setSum(block, object.CRCOf(op.Data[:disk.BlockBytes]))
	}
	must(t, r.away.ApplyFetched(r.source.index, 1, record))
	if left, _ := r.away.Missing(); left != ExtentBytes {
		t.Fatalf("%d bytes are missing, want 1 MiB", left)
	}
	r.fetch(math.MaxUint64, func() {})
	compare(t, r.away, r.source)
}

// Goal: after a forced recovery, extents that were never fetched read as zeros instead of breaking the volume.
func TestResync_Abandoned(t *testing.T) {
	r, f := scatteredRig(t)
	r.source.must(on(f, Write).data(20*ExtentBytes, []byte("never fetched")))
	r.adopt()
	r.reopen()
	must(t, r.away.AbandonResync(t.Context()))
	r.mem.Crash()
	r.reopen()
	r.away.MarkConsistent(0)
	op := on(f, Read).read(20*ExtentBytes, 13)
	if res, err := r.away.Query(&op); err != nil || !bytes.Equal(res.Data, make([]byte, 13)) || !r.away.Consistent() {
		t.Errorf("read %q, %v; consistent: %t", res.Data, err, r.away.Consistent())
	}
}

// Goal: neither side trusts the other's bytes.
func FuzzBlockRequest(f *testing.F) {
	f.Add([]byte{}, []byte{})
	f.Add(make([]byte, hashKeyBytes+12+2*extent.BitmapBytes), make([]byte, extent.BitmapBytes))
	f.Add(bytes.Repeat([]byte{0xff}, 5000), bytes.Repeat([]byte{0xff}, 5000))
	f.Fuzz(func(t *testing.T, request, answer []byte) {
		r, _ := scatteredRig(t)
		if reply, err := r.source.v.AnswerBlocks(request, nil); err == nil && len(reply) > MaxBlocksAnswerBytes {
			t.Errorf("an answer of %d bytes", len(reply))
		}
		planned := r.away.PlanFetch(1)[0]
		planned.Encode(nil)
		if _, _, err := planned.Store(answer); err != nil && !errors.Is(err, ErrBadAnswer) || r.source.v.broken() != nil {
			t.Errorf("a replica is broken: %v", err)
		}
	})
}
