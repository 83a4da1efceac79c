package volume

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
	"trinas/test/need"
	"trinas/test/seeds"
)

// player makes random operations that mostly succeed.
type player struct {
	rng    *rand.Rand
	dirs   []Attr
	files  []Attr
	xid    uint32
	last   Op
	more   func() (op Op, ok bool) // other operations; nil: none
	spread bool                    // writes go to many extents, in several leaves
	done   map[Kind]int            // how many have succeeded
}

func newPlayer(seed uint64) *player {
	return &player{rng: rand.New(rand.NewPCG(seed, 1)), dirs: []Attr{rootDir}, done: map[Kind]int{}}
}

func (p *player) name() string { return fmt.Sprintf("n%d", p.rng.IntN(12)) }

// base returns the offset near which the next operation lands.
func (p *player) base() uint64 {
	if !p.spread {
		return 0
	}
	return []uint64{0, 0, 1, 2, 3, 4, 5, 255, 600}[p.rng.IntN(9)] * ExtentBytes
}

func (p *player) dir() Attr { return p.dirs[p.rng.IntN(len(p.dirs))] }

func (p *player) next() Op {
	p.xid++
	if p.xid > 1 && p.rng.IntN(20) == 0 {
		return p.last // a retransmission
	}
	p.last = p.pick().by(uint64(p.rng.IntN(3)), p.xid)
	return p.last
}

func (p *player) pick() Op {
	if p.more != nil {
		if op, ok := p.more(); ok {
			return op
		}
	}
	if len(p.files) > 0 && p.rng.IntN(10) < 6 {
		f := p.files[p.rng.IntN(len(p.files))]
		switch p.rng.IntN(9) {
		case 8:
			op := on(f, Deallocate)
			op.Offset, op.Count = p.base()+p.rng.Uint64N(256)*disk.BlockBytes, uint32(1+p.rng.IntN(64))*disk.BlockBytes
			return op
		case 0:
			size := p.base() + p.rng.Uint64N(3<<19)
			if p.spread && p.rng.IntN(2) == 0 {
				size -= size % disk.BlockBytes // only such a truncation is deferred
			}
			return on(f, SetAttr).set(SetAttrs{Size: &size})
		case 1:
			return on(f, Link).to(p.dir(), p.name())
		case 2:
			op := on(f, Write).data(p.base()+p.rng.Uint64N(1<<20), make([]byte, 1+p.rng.IntN(300<<10)))
			return op
		default:
			return on(f, Write).data(p.base()+p.rng.Uint64N(1<<20), patches(p.rng, 1+p.rng.IntN(40<<10)))
		}
	}
	switch p.rng.IntN(8) {
	case 0:
		return in(p.dir(), MkDir, p.name())
	case 1, 2:
		return in(p.dir(), Rename, p.name()).to(p.dir(), p.name())
	case 3, 4:
		return in(p.dir(), Remove, p.name())
	case 5:
		return in(p.dir(), RmDir, p.name())
	default:
		op := in(p.dir(), Create, p.name())
		op.How = Guarded
		return op
	}
}

// saw remembers what an operation made.
func (p *player) saw(op Op, r Result) {
	if r.Err == OK {
		p.done[op.Kind]++
	}
	switch {
	case r.Err != OK || !r.Obj.Known:
	case op.Kind == Create, op.Kind == Clone:
		if p.files = append(p.files, r.Obj.After); len(p.files) > 8 {
			p.files = p.files[1:]
		}
	case op.Kind == MkDir:
		if p.dirs = append(p.dirs, r.Obj.After); len(p.dirs) > 4 {
			p.dirs = append(p.dirs[:1:1], p.dirs[2:]...)
		}
	}
}

// TestCrash: random operations, checkpoints with operations in the midst of them, and crashes
// before any operation on the disk, among them those of a checkpoint and of a replay; half of them are of the program
// alone, so that nothing is lost, and nothing is durable that was not. Whatever a crash leaves, the log from the checkpoint on brings back the volume that never crashed, every
// byte of it; and no entry is needed that a checkpoint said is not. Checksums that are known are their blocks'.
// Every second seed has incremental checkpoints, and leaves the freeing of blocks to background steps. Half of
// the seeds are on ZFS.
func TestCrash(t *testing.T) {
	need.LongRun(t)
	known := 0
	for seed := range uint64(16) {
		if !t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { known += crashRun(t, seed, nil) }) {
			return
		}
	}
	if known < 10_000 {
		t.Errorf("%d checksums were compared", known)
	}
}

func crashRun(t *testing.T, seed uint64, layers map[Kind]int) (known int) {
	mem, onZFS := disk.NewMem(seed), seed%4 >= 2
	mem.SetZFSReplay(onZFS)
	good := newRig(t, disk.NewMem(seed).FS()) // never crashes
	play := newPlayer(seed)
	if layers != nil {
		good.v.MarkConsistent(0)
		play.done = layers
		play.more = func() (Op, bool) { return snapshots(play, good) }
	}
	rng := rand.New(rand.NewPCG(seed, 2))
	if err := Make(mem.FS(), Info{ID: 7, Name: "vmstore", Created: testTime}, []byte("conf")); err != nil {
		t.Fatal(err)
	}
	opt := Options{OpenObjects: 2, DirtyObjects: 1 + rng.IntN(4), SummedExtents: 1 + rng.IntN(4)}
	if play.spread = seed%2 == 1; play.spread {
		opt.WholeTableBytes = 1
	}

	var v *Volume
	var crashed, within bool // within: in a checkpoint, whose hook may apply entries
	var saved uint64         // entries up to here are not needed
	until := 0               // operations on the disk until the next crash
	apply := func() {
		index := good.index + 1
		op := play.next()
		if _, err := good.v.Prepare(&op); err != nil {
			t.Fatal(err)
		}
		want := good.do(op)
		play.saw(op, want)
		got, err := v.Apply(index, 1, good.log[index-2])
		if err != nil && !crashed {
			t.Fatal(err)
		}
		if err == nil && (got.Err != want.Err || got.Obj != want.Obj || got.Dir != want.Dir) {
			t.Fatalf("entry %d: %+v, want %+v", index, got, want)
		}
		if err == nil && rng.IntN(2) == 0 { // else the next Apply, or a checkpoint, does it
			if err := v.RemoveDeferred(); err != nil && !crashed {
				t.Fatal(err)
			}
		}
	}
	mem.OnOp(func(op, name string, _, _ int64) error {
		if until--; until == 0 {
			if crashed = true; rng.IntN(2) == 0 {
				mem.Kill()
			} else {
				mem.Crash()
			}
			return nil // the dead file system says so itself
		}
		// Apply is locked out during RemoveDeferred, and may have to wait for a punch, or while checksums are saved.
		// On ZFS, saving them may sync their file.
		locked := op == "remove" || strings.HasPrefix(name, object.SumsDir) && (op != "sync" || onZFS) ||
			strings.HasPrefix(name, object.TopDir) && op != "sync" && op != "writeback"
		if within && !locked && !crashed && rng.IntN(3) == 0 {
			within = false // not again from the operations that it makes itself
			apply()
			within = true
		}
		return nil
	})
	for range 12 {
		crashed, until = false, 1+rng.IntN(400)
		err := mem.FS().SyncDir(".")
		if err == nil {
			v, err = Open(mem.FS(), opt)
		}
		if err != nil {
			if !crashed {
				t.Fatal(err)
			}
			continue
		}
		v.objects.SetBackground(play.spread)
		index, _ := v.Applied()
		if index < saved {
			t.Fatalf("opened at %d, though entries up to %d were said to be saved", index, saved)
		}
		for index++; index <= good.index && !crashed; index++ {
			if _, err := v.Apply(index, 1, good.log[index-2]); err != nil && !crashed {
				t.Fatal(err)
			}
		}
		if !crashed {
			rest := until
			until = 0 // not now
			compare(t, v, good)
			known += checkSums(t, v)
			v.MarkConsistent(good.index)
			until = rest
		}
		for !crashed {
			apply()
			if play.spread && !crashed && rng.IntN(4) == 0 {
				if _, err := v.objects.FreeStep(64 << 10); err != nil && !crashed {
					t.Fatal(err)
				}
			}
			if !crashed && rng.IntN(15) == 0 {
				within = true
				at, err := v.Checkpoint(t.Context())
				within = false
				if err == nil {
					saved = max(saved, at)
				} else if !crashed {
					t.Fatal(err)
				}
			}
			if !crashed && rng.IntN(8) == 0 {
				within = true
				err := v.WriteBack(t.Context(), 0)
				if within = false; err != nil && !crashed {
					t.Fatal(err)
				}
			}
			if !crashed && v.WantsFlush() && rng.IntN(4) == 0 {
				within = true
				err := v.Flush(t.Context())
				if within = false; err != nil && !crashed {
					t.Fatal(err)
				}
			}
		}
		v.Close()
	}
	mem.OnOp(nil)
	mem.Crash()
	last := &rig{t: t, term: 1, log: good.log}
	last.open(mem.FS(), opt)
	compare(t, last.v, good)
	if err := last.v.RemoveDeferred(); err != nil { // the last entry may be a removal
		t.Fatal(err)
	}
	if layers != nil { // only these two free the sources of local merges
		last.v.MarkConsistent(0)
		last.checkpoint()
		if err := last.v.removeOrphans(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	sameObjects(t, mem.FS(), last.v)
	return known + checkSums(t, last.v)
}

// snapshots returns, half of the time, an operation on snapshots and clones, or a step of NextGCStep.
func snapshots(p *player, r *rig) (op Op, ok bool) {
	if len(p.files) == 0 || p.rng.IntN(2) == 0 {
		return op, false
	}
	f, name := p.files[p.rng.IntN(len(p.files))], "none"
	for _, s := range r.v.table.snaps {
		if s.file == f.File && (name == "none" || p.rng.IntN(2) == 0) {
			name = s.name
		}
	}
	switch p.rng.IntN(12) {
	case 0, 1:
		return snap(Snapshot, fmt.Sprint("s", p.xid), f), true
	case 2:
		return snap(Rollback, name, f), true
	case 3, 4:
		return snap(DeleteSnapshot, name, f), true
	case 5:
		op = on(f, Clone).to(p.dir(), p.name())
		if name != "none" && p.rng.IntN(2) == 0 {
			op.Name = name
		}
		return op, true
	case 6:
		if op = in(p.dir(), Remove, p.name()); p.rng.IntN(2) == 0 {
			op = in(p.dir(), Rename, p.name()).to(p.dir(), p.name())
		}
		op.Trash = "images/1/disk.raw"
		return op, true
	}
	next, err := r.anyGCStep(p.rng)
	if err != nil {
		r.t.Fatal(err)
	}
	if next == nil {
		return op, false
	}
	return *next, true
}

// TestCrash_Layers is TestCrash of snapshots, clones and what gives their space back.
func TestCrash_Layers(t *testing.T) {
	need.LongRun(t)
	done := map[Kind]int{}
	for _, seed := range seeds.List(t, 1, 40) {
		if !t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { crashRun(t, 100+seed, done) }) {
			return
		}
	}
	for _, kind := range []Kind{Snapshot, Rollback, DeleteSnapshot, Clone, FreeLayer, Merge, LocalMerge, FreezeTop, Deallocate} {
		if done[kind] < 50 {
			t.Errorf("operations of kind %d: %d, want 50", kind, done[kind])
		}
	}
}

func compare(t *testing.T, v *Volume, good *rig) {
	t.Helper()
	got, err := v.Digest(true)
	if err != nil {
		t.Fatal(err)
	}
	if got != good.digest(true) {
		t.Fatal("the volume that came back is another")
	}
}

// sameObjects: no object is left over, and unallocated blocks take no space.
func sameObjects(t *testing.T, fsys disk.FS, v *Volume) {
	t.Helper()
	dirs, _ := fsys.List(object.TopDir)
	for _, dir := range dirs {
		names, err := fsys.List(object.TopDir + "/" + dir)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			var id FileID
			fmt.Sscanf(name, "%016x", &id)
			x := v.table.object(id)
			if v.sources.objects[id] != nil {
				continue // the next checkpoint frees it
			}
			if x == nil {
				t.Errorf("object %s belongs to no file", name)
				continue
			}
			if l := v.table.layers[id]; l != nil && l.isMergeSource() {
				continue // its moved blocks may stay until the merge ends
			}
			info, err := fsys.Stat(object.Path(id))
			if err != nil || info.AllocatedBytes > int64(x.Blocks*disk.BlockBytes) {
				t.Errorf("object %s takes %d bytes, the table says %d: %v",
					name, info.AllocatedBytes, x.Blocks*disk.BlockBytes, err)
			}
		}
	}
}

// TestDeterminism: two replicas that apply one log hold the same, though one of them makes
// checkpoints and restarts and the other has other settings.
func TestDeterminism(t *testing.T) {
	fs := disk.NewMem(1).FS()
	a, b := newRig(t, fs), newRig(t, disk.OS(t.TempDir()))
	play := newPlayer(99)
	for i := range 1500 {
		op := play.next()
		r := a.do(op)
		play.saw(op, r)
		got, err := b.v.Apply(a.index, 1, a.log[a.index-2])
		if err != nil {
			t.Fatal(err)
		}
		if string(got.Encode(nil)) != string(r.Encode(nil)) {
			t.Fatalf("entry %d: %+v and %+v", a.index, r, got)
		}
		if i%400 == 399 {
			a.checkpoint()
			a.open(fs, Options{OpenObjects: 1, DirtyObjects: 1})
		}
	}
	if a.digest(true) != b.digest(true) {
		t.Error("two replicas differ")
	}
	if s := a.v.Stat(); s.DirtyObjects > 1 || s.OpenObjects > 2 {
		t.Errorf("more objects open than allowed: %+v", s)
	}
}
