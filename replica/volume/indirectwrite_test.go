package volume

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/replica/volume/internal/wire"
	"trinas/test/need"
	"trinas/test/seeds"
)

const (
	quarter     = minIndirectBytes
	indirectEnd = 20 << 20 // of files
)

// indirectRig is a replica whose log is ahead of its table, beside one that gets committed entries only, whole, and never crashes.
type indirectRig struct {
	t     *testing.T
	rng   *rand.Rand
	mem   *disk.Mem
	v     *Volume
	good  *rig
	play  *player
	noise []byte
	buf   []byte

	whole, logged    [][]byte // by index
	unlogged         [][]byte // entries that were given to Stage, and not to the log
	saved            uint64   // commit index
	crashed, staging bool
	indirectEntries  int
}

func newIndirectRig(t *testing.T, seed uint64) *indirectRig {
	d := &indirectRig{t: t, rng: rand.New(rand.NewPCG(seed, 3)), mem: disk.NewMem(seed), good: newRig(t, disk.NewMem(seed).FS()), play: newPlayer(seed),
		noise: make([]byte, 2*MaxIOBytes), buf: disk.AlignedBytes(2 * MaxIOBytes), whole: make([][]byte, 2), logged: make([][]byte, 2)}
	_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(d.noise)
	d.mem.SetZFSReplay(seed%4 >= 2)
	d.good.v.MarkConsistent(0)
	d.ok(Make(d.mem.FS(), d.good.v.Info(), nil))
	d.start()
	d.newFile()
	return d
}

func (d *indirectRig) ok(err error) bool {
	d.t.Helper()
	if err != nil && !d.crashed {
		d.t.Fatal(err)
	}
	return !d.crashed
}

func (d *indirectRig) next() uint64 { return uint64(len(d.logged)) }

func (d *indirectRig) start() {
	if !d.ok(d.mem.FS().SyncDir(".")) {
		return
	}
	v, err := Open(d.mem.FS(), Options{OpenObjects: 2, SummedExtents: 4})
	if !d.ok(err) {
		return
	}
	v.SetSlowFlush(d.rng.IntN(2) == 0)
	d.v, d.saved = v, max(d.saved, v.applied) // a crash can interrupt a checkpoint that is durable already
	var indirectEntries []Entry
	for i := v.applied + 1; i < d.next(); i++ {
		if IsIndirectEntry(d.logged[i]) {
			indirectEntries = append(indirectEntries, Entry{i, d.logged[i]})
		}
	}
	for err := v.RecoverIntents(indirectEntries, d.next()-1); d.ok(err) && v.applied < d.good.index; {
		_, err = d.apply(d.logged)
	}
	v.MarkConsistent(d.good.index)
}

// stage returns the entries of some operations, after it has staged what it can of them.
func (d *indirectRig) stage(ops ...Op) (entries [][]byte) {
	for _, op := range ops {
		_, err := d.good.v.Prepare(&op)
		data, err2 := op.Encode(nil)
		d.ok(errors.Join(err, err2))
		entries = append(entries, data)
	}
	d.staging = true
	_, err := d.v.Stage(entries, d.buf)
	d.staging = false
	d.ok(err)
	return entries
}

// log stages operations, and has their entries replace those from an index on. It returns how many are indirect.
func (d *indirectRig) log(from uint64, ops ...Op) (indirectEntries int) {
	return d.logEntries(from, d.stage(ops...))
}

func (d *indirectRig) logEntries(from uint64, all [][]byte) (indirectEntries int) {
	if d.crashed {
		return 0
	}
	var entries []Entry
	for i, data := range all {
		entries = append(entries, Entry{from + uint64(i), data})
	}
	adopted := d.v.NoteEntries(entries)
	d.whole, d.logged = d.whole[:from], d.logged[:from]
	for _, e := range entries {
		d.whole, d.logged = append(d.whole, e.Data), append(d.logged, e.Data)
	}
	for _, p := range adopted {
		r, crc := p.IndirectEntry()
		if crc != wire.CRC(0, d.whole[p.Index()]) {
			d.t.Fatalf("the checksum of entry %d is wrong", p.Index())
		}
		d.logged[p.Index()] = r
	}
	indirectEntries = len(adopted)
	d.indirectEntries += indirectEntries
	return indirectEntries
}

func (d *indirectRig) apply(log [][]byte) (Result, error) {
	e := Entry{d.v.applied + 1, log[d.v.applied+1]}
	d.saved = max(d.saved, d.v.RequiredCommit(e, func() uint64 { return d.saved }))
	return d.v.Apply(e.Index, 1, e.Data)
}

// commit applies up to n entries, from memory or from the log.
func (d *indirectRig) commit(n int) (last Result) {
	for ; n > 0 && d.good.index+1 < d.next() && !d.crashed; n-- {
		d.good.index++
		want, err := d.good.v.Apply(d.good.index, 1, d.whole[d.good.index])
		d.ok(err)
		if last, err = d.apply([][][]byte{d.whole, d.logged}[d.rng.IntN(2)]); d.ok(err) && !bytes.Equal(last.Encode(nil), want.Encode(nil)) {
			d.t.Fatalf("entry %d: %+v, want %+v", d.good.index, last, want)
		}
	}
	return last
}

func (d *indirectRig) commitAll() Result { return d.commit(int(d.next())) }

func (d *indirectRig) checkpoint() {
	if at, err := d.v.Checkpoint(d.t.Context()); d.ok(err) {
		d.saved = max(d.saved, at)
		clear(d.whole[:at])
		clear(d.logged[:at])
	}
}

// newFile replaces the file by one that is large enough for indirect writes.
func (d *indirectRig) newFile() {
	d.log(d.next(), in(rootDir, Remove, "f"), in(rootDir, Create, "f").set(SetAttrs{Size: new(uint64(indirectEnd))}))
	if r := d.commitAll(); !d.crashed {
		d.play.files = []Attr{r.Obj.After}
		d.log(d.next(), d.write(0, 4), d.write(4, 4), d.write(8, 4), d.write(12, 4))
		d.commitAll()
	}
}

func (d *indirectRig) file() Attr { return d.play.files[0] }

// write counts in quarters of a MiB.
func (d *indirectRig) write(at uint64, n int) Op {
	return on(d.file(), Write).data(at*quarter, d.noise[d.rng.IntN(MaxIOBytes):][:n*quarter])
}

// some is an operation near a place.
func (d *indirectRig) some(near uint64) Op {
	d.play.xid++
	op := d.write(near+4*d.rng.Uint64N(3), 2+2*d.rng.IntN(2)).by(1, d.play.xid)
	switch d.rng.IntN(32) {
	case 0:
		op.Kind, op.Count, op.Data = Deallocate, 4<<20, nil
	case 1:
		return on(d.file(), SetAttr).set(SetAttrs{Size: new(op.Offset + 100)})
	case 2:
		op.Data = make([]byte, MaxIOBytes)
	case 3, 4, 5:
		op.Offset, op.Data = op.Offset+d.rng.Uint64N(MaxIOBytes), op.Data[:5000]
	case 6, 7, 8:
		op.Data = slices.Clone(op.Data)
		clear(op.Data[d.rng.IntN(3)*quarter/2:][:d.rng.IntN(quarter)])
	case 9:
		op.ID.XID-- // passed over when it is applied
	case 10, 11, 12:
		if other, ok := snapshots(d.play, d.good); ok {
			return other
		}
	}
	return op
}

func (d *indirectRig) reads(at uint64) {
	d.t.Helper()
	op := on(d.file(), Read).read(at*quarter+7, MaxIOBytes)
	if got, err := d.v.Query(&op); d.ok(err) && !bytes.Equal(got.Data, d.good.ask(op).Data) {
		d.t.Fatalf("other bytes at %d", op.Offset)
	}
}

// check compares all, and redeems what is not known to be committed.
func (d *indirectRig) check() {
	d.t.Helper()
	compare(d.t, d.v, d.good)
	for i := d.saved + 1; i < d.next(); i++ {
		if IsIndirectEntry(d.logged[i]) {
			if got, err := d.v.ResolveEntry(Entry{i, d.logged[i]}); err != nil || !bytes.Equal(got, d.whole[i]) {
				d.t.Fatalf("entry %d cannot be sent: %v", i, err)
			}
		}
	}
	d.commitAll()
	d.ok(d.v.RemoveDeferred())
	d.withdrawOverdue()
	d.withdrawOverdue()
	checkSums(d.t, d.v)
	sameObjects(d.t, d.mem.FS(), d.v)
}

func (d *indirectRig) withdrawOverdue() {
	_, err := d.v.WithdrawOverdue()
	d.ok(err)
}

func (d *indirectRig) crashAndCheck() {
	d.t.Helper()
	d.mem.Crash()
	d.start()
	d.check()
}

// TestCrash_IndirectWrites is TestCrash of writes that are staged long before they are logged, or never are. Their entries are
// applied much later, or are replaced. The disk is full at times. No read shows what is not applied, and no byte is left in a hole.
func TestCrash_IndirectWrites(t *testing.T) {
	need.LongRun(t)
	indirectEntries := 0
	for _, seed := range seeds.List(t, 1, 8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			d, until := newIndirectRig(t, seed), 0
			d.mem.OnOp(func(op, name string, _, _ int64) error {
				if op == "read" {
					return nil
				}
				if until--; until == 0 {
					d.crashed = true
					[]func(){d.mem.Crash, d.mem.Kill}[d.rng.IntN(2)]()
				}
				if (op == "writesync" || op == "write" && d.staging) && d.rng.IntN(15) == 0 {
					return syscall.ENOSPC
				}
				return nil
			})
			for range 15 {
				for until = 1 + d.rng.IntN(200); !d.crashed; {
					d.step()
				}
				for d.crashed {
					d.crashed, until = false, 1+d.rng.IntN(300)
					d.start()
				}
				if until = 0; d.rng.IntN(3) > 0 {
					d.check()
				}
			}
			indirectEntries += d.indirectEntries
		})
	}
	if t.Log(indirectEntries, "receipts"); indirectEntries < 100 {
		t.Error("too few")
	}
}

func (d *indirectRig) step() {
	near := 16 + d.next()/4*4%52
	switch n := d.rng.IntN(50); {
	case n == 0:
		d.newFile()
	case n < 5:
		d.checkpoint()
	case n < 10:
		d.log(d.next()-d.rng.Uint64N(d.next()-d.good.index), d.some(near))
	case n < 20:
		d.log(d.next(), d.some(near), d.some(near))
	case n < 25:
		d.reads(near)
	case n < 30:
		d.unlogged = d.stage(d.write(near+4*d.rng.Uint64N(3), 4), d.write(near+12, 2))
	case n < 34:
		d.logEntries(d.next(), d.unlogged)
	case n < 35:
		d.withdrawOverdue()
	default:
		d.commit(1 + d.rng.IntN(4))
	}
}

// Goal: a write is written indirectly where that is safe, and nowhere else. It is to 1 MiB at 8 MiB, after what a case does.
func TestPlan(t *testing.T) {
	const at = 32
	done := func(d *indirectRig, ops ...Op) { d.log(d.next(), ops...); d.commitAll() }
	freed := func(d *indirectRig) { done(d, d.write(at, 1), on(d.file(), Deallocate).read(at*quarter, quarter)) }
	replaced := func(d *indirectRig) { d.log(d.next(), d.write(at, 4)); d.log(d.next()-1, d.write(0, 1)) }
	for name, tt := range map[string]struct {
		before func(d *indirectRig, op *Op)
		want   int
	}{
		"a hole":              {func(*indirectRig, *Op) {}, 1},
		"an empty layer":      {func(d *indirectRig, op *Op) { done(d, snap(Snapshot, "s", d.file())) }, 0},
		"short":               {func(d *indirectRig, op *Op) { op.Data = op.Data[:minIndirectBytes-disk.BlockBytes] }, 0},
		"over a staged write": {func(d *indirectRig, op *Op) { d.stage(d.write(at+3, 1)) }, 0},
		"parts of blocks":     {func(d *indirectRig, op *Op) { op.Offset += 512 }, 0},
		"zeros":               {func(d *indirectRig, op *Op) { op.Data = make([]byte, MaxIOBytes) }, 0},
		"not allowed":         {func(d *indirectRig, op *Op) { op.Cred = user(7) }, 0},
		"over data":           {func(d *indirectRig, op *Op) { done(d, d.write(at+3, 1)) }, 0},
		"behind a write":      {func(d *indirectRig, op *Op) { d.log(d.next(), d.write(at+3, 1)) }, 0},
		"behind a snapshot":   {func(d *indirectRig, op *Op) { d.log(d.next(), snap(Snapshot, "s", d.file())) }, 0},
		"behind a new file":   {func(d *indirectRig, op *Op) { d.log(d.next(), in(rootDir, Create, "g")) }, 1},
		"freed":               {func(d *indirectRig, op *Op) { freed(d) }, 0},
		"freed, a checkpoint": {func(d *indirectRig, op *Op) { freed(d); d.checkpoint() }, 1},
		"cut": {func(d *indirectRig, op *Op) {
			done(d, on(d.file(), SetAttr).set(SetAttrs{Size: new(uint64(5 << 20))}))
		}, 0},
		"repaired": {func(d *indirectRig, op *Op) {
			done(d, d.write(at, 1))
			done(d, Op{Kind: Repair, File: d.file().File, Offset: at * quarter, Verifier: d.next()})
			op.Offset += quarter
		}, 0},
		"verified": {func(d *indirectRig, op *Op) { // by a version that gives holes a checksum
			done(d, d.write(at, 1), d.write(at+8, 1))
			must(d.t, d.v.objects.Change(d.file().File, 0, 0, false, func(f *object.File) error {
				f.SetSums(at*quarter/ExtentBytes, (at+1)*quarter%ExtentBytes/disk.BlockBytes, []uint32{object.CRCOf(nil)})
				return nil
			}))
			op.Offset += quarter
		}, 0},
		"refused": {func(d *indirectRig, op *Op) { // as a repetition
			if d.log(d.next(), d.write(at+4, 4).by(1, 1), d.write(at, 4).by(1, 1)) != 2 {
				d.t.Fatal("no receipts")
			}
			d.commitAll()
			d.check()
		}, 0},
		"replaced":                {func(d *indirectRig, op *Op) { replaced(d) }, 0},
		"replaced, and withdrawn": {func(d *indirectRig, op *Op) { replaced(d); d.check() }, 1},
		"paused":                  {func(d *indirectRig, op *Op) { d.v.PauseIndirectWrites() }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			d := newIndirectRig(t, 1)
			op := d.write(at, 4)
			tt.before(d, &op)
			if got := d.log(d.next(), op); got != tt.want {
				t.Errorf("%d receipts, want %d", got, tt.want)
			}
			d.reads(at)
			d.check()
			d.crashAndCheck()
		})
	}
}

// Goal: a crash between the first indirect write and its indirect entry leaves nothing in the hole, whichever names it loses.
func TestIndirectWrite_NoEntry(t *testing.T) {
	for seed := range uint64(10) {
		d := newIndirectRig(t, seed)
		if d.log(d.next(), d.write(32, 4)) != 1 {
			t.Fatal("no receipt")
		}
		d.logged = d.logged[:d.next()-1]
		d.crashAndCheck()
	}
}

// Goal: a resync leaves nothing of indirect writes that were never committed or never logged, and a checkpoint no claim.
func TestRestore_IndirectWrites(t *testing.T) {
	d := newIndirectRig(t, 1)
	if d.log(d.next(), d.write(32, 4), d.write(40, 4)) != 2 {
		t.Fatal("no receipts")
	}
	d.stage(d.write(48, 4))
	for range 3 {
		d.good.must(d.write(33, 1))
	}
	image, _, err := d.good.v.EncodeTable()
	d.ok(err)
	d.ok(d.v.Restore(t.Context(), image, func(_ context.Context, id FileID, off uint64, p []byte) error { return d.good.v.ReadObject(id, off, p) }, func(_, _ uint64) {}))
	compare(t, d.v, d.good)
	sameObjects(t, d.mem.FS(), d.v)
	d.checkpoint()
	if names, err := d.mem.FS().List(claimsDir); err != nil || len(names) > 0 {
		t.Errorf("claims: %v, %v", names, err)
	}
}

// Goal: whatever is taken for an indirect entry names no bytes outside of its write.
func FuzzIndirectEntry(f *testing.F) {
	op := Op{Kind: Write, File: 2, Offset: 8192}
	head, _ := op.Encode(nil)
	r := newIndirectRecord(2, head, 3*disk.BlockBytes)
	r.setSum(1, 77)
	for n := range len(r) + 1 {
		f.Add([]byte(r[:n]))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		d, err := indirectWriteOf(Entry{1, b})
		if err != nil {
			return
		}
		if d.end-d.off > MaxIOBytes || slices.ContainsFunc(d.pieces, func(p piece) bool { return p.off < d.off || p.end > d.end }) {
			t.Errorf("%+v", d)
		}
	})
}
