package volume

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
	"trinas/test/need"
	"trinas/test/seeds"
)

// prepared is do of what a primary has prepared at once.
func (r *rig) prepared(op Op) Result {
	r.t.Helper()
	if _, err := r.v.Prepare(&op); err != nil {
		r.t.Fatal(err)
	}
	return r.do(op)
}

// tidy does all that NextGCStep finds.
func (r *rig) tidy() (steps int) {
	r.t.Helper()
	for {
		op, err := r.v.NextGCStep()
		if err != nil {
			r.t.Fatal(err)
		}
		if op == nil {
			return steps
		}
		if steps++; steps > 10_000 {
			r.t.Fatalf("no end of it: %+v", *op)
		}
		r.do(*op)
	}
}

func snap(kind Kind, name string, files ...Attr) Op {
	op := Op{Kind: kind, Name: name}
	for _, f := range files {
		op.Files = append(op.Files, FileRef{File: f.File, Gen: f.Gen, Path: fmt.Sprint("file ", f.File)})
	}
	return op
}

// Where the model's files have bytes: on both sides of an extent's end, and of a range that is long enough for a hole.
const (
	modelFrom  = ExtentBytes - 24*disk.BlockBytes
	modelBytes = 48 * disk.BlockBytes
)

// model is what files and snapshots hold, kept the simple way.
type model struct {
	*rig
	rng   *rand.Rand
	files map[FileID][]byte // from modelFrom on, up to the file's size
	snaps map[string][]byte // by file and name
	attrs map[FileID]Attr
	named int
	holes int // that were made
}

func (m *model) anyFile() Attr {
	ids := slices.Sorted(maps.Keys(m.files))
	if len(ids) == 0 || m.rng.IntN(20) == 0 {
		ids = slices.Sorted(maps.Keys(m.attrs)) // one that is gone
	}
	return m.attrs[ids[m.rng.IntN(len(ids))]]
}

// pick returns an operation, prepared as of now.
func (m *model) pick() Op {
	f := m.anyFile()
	name := "none"
	for _, s := range m.v.table.snaps {
		if s.file == f.File && (name == "none" || m.rng.IntN(3) == 0) {
			name = s.name
		}
	}
	var op Op
	switch n := m.rng.IntN(24); {
	case n < 9:
		from := m.rng.IntN(modelBytes)
		if m.rng.IntN(2) == 0 {
			from %= 3 * disk.BlockBytes // many in few blocks
		}
		b := patches(m.rng, 1+m.rng.IntN(min(modelBytes-from, 20<<10)))
		if m.rng.IntN(3) == 0 { // whole blocks
			from -= from % disk.BlockBytes
			b = bytes.Repeat([]byte{byte(m.rng.IntN(3))}, disk.BlockBytes*(1+m.rng.IntN(4)))
			b = b[:min(len(b), modelBytes-from)]
		}
		op = on(f, Write).data(modelFrom+uint64(from), b)
	case n < 10:
		from := m.rng.IntN(modelBytes / 2)
		op = on(f, Write).data(modelFrom+uint64(from), make([]byte, m.rng.IntN(modelBytes-from)))
	case n < 11:
		size := modelFrom + uint64(len(m.files[f.File]))
		from, end := uint64(modelFrom+m.rng.IntN(48)*disk.BlockBytes), uint64(modelFrom+m.rng.IntN(49)*disk.BlockBytes)
		if m.rng.IntN(3) == 0 {
			end = size
		}
		op = on(f, Deallocate)
		op.Offset, op.Count = min(from, end/disk.BlockBytes*disk.BlockBytes), uint32(end-min(from, end/disk.BlockBytes*disk.BlockBytes))
	case n < 12:
		size := modelFrom + m.rng.Uint64N(modelBytes+1)
		op = on(f, SetAttr).set(SetAttrs{Size: &size})
	case n < 14:
		m.named++
		op = snap(Snapshot, fmt.Sprint("s", m.named), f)
		if g := m.anyFile(); g.File != f.File {
			op.Files = append(op.Files, FileRef{File: g.File, Gen: g.Gen})
		}
	case n < 15:
		op = snap(Rollback, name, f)
	case n < 17:
		op = snap(DeleteSnapshot, name, f)
	case n < 18 && len(m.files) < 5:
		op = on(f, Clone).to(rootDir, fmt.Sprint("clone", m.index, m.named))
		if m.rng.IntN(2) == 0 {
			op.Name = name
		}
	case n < 19 && len(m.files) > 1:
		op = in(rootDir, Remove, m.v.Path(f.File))
	default:
		next, err := m.anyGCStep(m.rng)
		if err != nil {
			m.t.Fatal(err)
		}
		if next != nil {
			op = *next
			break
		}
		op = on(f, SetAttr)
	}
	if _, err := m.v.Prepare(&op); err != nil {
		m.t.Fatal(err)
	}
	return op
}

func snapKey(f FileID, name string) string { return fmt.Sprintf("%d %s", f, name) }

// happened does the same to what the model keeps.
func (m *model) happened(op Op, r Result, removed FileID) {
	if r.Err != OK {
		return
	}
	grow := func(b []byte, n int) []byte { return append(b, make([]byte, max(0, n-len(b)))...) }
	switch op.Kind {
	case Write:
		if len(op.Data) > 0 {
			b := grow(m.files[op.File], int(op.Offset-modelFrom)+len(op.Data))
			copy(b[op.Offset-modelFrom:], op.Data)
			m.files[op.File] = b
		}
	case Deallocate:
		b := m.files[op.File]
		clear(b[op.Offset-modelFrom : min(op.end()-modelFrom, uint64(len(b)))])
		m.holes++
	case SetAttr:
		if op.Set.Size != nil {
			n := int(*op.Set.Size - modelFrom)
			m.files[op.File] = grow(slices.Clone(m.files[op.File][:min(n, len(m.files[op.File]))]), n)
		}
	case Snapshot:
		for _, f := range op.Files {
			m.snaps[snapKey(f.File, op.Name)] = slices.Clone(m.files[f.File])
		}
	case Rollback:
		m.files[op.Files[0].File] = slices.Clone(m.snaps[snapKey(op.Files[0].File, op.Name)])
	case DeleteSnapshot:
		delete(m.snaps, snapKey(op.Files[0].File, op.Name))
	case Clone:
		from := m.files[op.File]
		if op.Name != "" {
			from = m.snaps[snapKey(op.File, op.Name)]
		}
		m.files[r.Obj.After.File], m.attrs[r.Obj.After.File] = slices.Clone(from), r.Obj.After
	case Remove:
		delete(m.files, removed)
	}
}

// check compares everything with the volume.
func (m *model) check(what string) {
	m.t.Helper()
	m.checkUsage(what, m.v.Usage(UsageOptions{Listed: func(_, name string) bool { return name != "f0" }}))
	for id, want := range m.files {
		a := m.attr(m.attrs[id])
		if a.SizeBytes != modelFrom+uint64(len(want)) {
			m.t.Fatalf("%s: file %d has %d bytes, not %d", what, id, a.SizeBytes, modelFrom+len(want))
		}
		res := m.ask(on(a, Read).read(modelFrom, modelBytes))
		if !bytes.Equal(res.Data, want) {
			m.t.Fatalf("%s: file %d differs from byte %d of %d on", what, id, differs(res.Data, want), len(want))
		}
		for at := uint64(modelFrom); at < a.SizeBytes; { // what is said to be a hole is zeros
			start, end, _ := m.v.NextData(a.File, a.Gen, at)
			if end == 0 {
				start, end = a.SizeBytes, a.SizeBytes
			}
			if start < at || end < start || len(bytes.Trim(want[at-modelFrom:start-modelFrom], "\x00")) > 0 {
				m.t.Fatalf("%s: file %d has data in the hole from %d to %d", what, id, at, start)
			}
			at = end
		}
		if in := m.v.table.inodes[id]; in.top != nil && in.top.shown != in.top.count(0, MaxFileBytes) {
			m.t.Fatalf("%s: file %d shows %d blocks, not %d", what, id, in.top.count(0, MaxFileBytes), in.top.shown)
		}
	}
	if len(m.v.table.snaps) != len(m.snaps) {
		m.t.Fatalf("%s: %d snapshots, not %d", what, len(m.v.table.snaps), len(m.snaps))
	}
	for _, s := range m.v.table.snaps {
		want, got := m.snaps[snapKey(s.file, s.name)], make([]byte, s.size-modelFrom)
		lacks, err := m.v.readParts(s.of.parts(nil, modelFrom, s.size), got, true)
		if err != nil || lacks != nil || !bytes.Equal(got, want) {
			m.t.Fatalf("%s: snapshot %s of %d differs from byte %d of %d on, lacks %+v, %v", what, s.name, s.file, differs(got, want), len(want), lacks, err)
		}
	}
	for _, s := range m.v.table.snaps {
		if shown := s.of.count(0, MaxFileBytes); s.of.shown != shown {
			m.t.Fatalf("%s: snapshot %s of %d shows %d blocks, not %d", what, s.name, s.file, shown, s.of.shown)
		}
	}
	m.checkChanges(what)
	m.checkTable(what)
}

func differs(a, b []byte) int {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return i
		}
	}
	return min(len(a), len(b))
}

// checkTable checks what the table counts, and that objects have zeros where it says that they have nothing.
func (m *model) checkTable(what string) {
	m.t.Helper()
	t, users, blocks := &m.v.table, map[*layer]int{}, uint64(0)
	for row := range t.rows(0) {
		x := row.ext()
		if x == nil {
			if row.in.top != nil {
				users[row.in.top]++
			}
			continue
		}
		if row.in != nil && row.in.top != nil {
			users[row.in.top]++
		}
		if row.l != nil {
			users[row.l.below]++
		}
		blocks += x.Blocks
		got := make([]byte, modelBytes)
		if _, _, err := m.v.objects.ReadAt(row.id, got, modelFrom, true, nil); err != nil {
			m.t.Fatalf("%s: object %d: %v", what, row.id, err)
		}
		for b := range uint64(modelBytes / disk.BlockBytes) {
			block := b + modelFrom/disk.BlockBytes
			retained := t.isDrained(row.id, new(x.Find(uint32(block/extent.Blocks))))
			if p := got[b*disk.BlockBytes:][:disk.BlockBytes]; !object.IsZero(p) && !x.Allocated(block) && !retained {
				m.t.Fatalf("%s: object %d has bytes in block %d, which it has not", what, row.id, b)
			}
		}
	}
	for _, s := range t.snaps {
		users[s.of]++
	}
	for _, l := range t.order {
		if l.users != users[l] {
			m.t.Fatalf("%s: layer %d has %d users, not %d", what, l.id, users[l], l.users)
		}
	}
	if t.blocks != blocks {
		m.t.Fatalf("%s: the volume uses %d blocks, not %d", what, blocks, t.blocks)
	}
}

// TestLayers: random writes, cuts, holes, snapshots, rollbacks, clones, removals and steps of NextGCStep, each prepared up to five entries
// before it is applied. Files and snapshots hold what a plain copy of each does; in the end, without snapshots, nothing of them is
// left.
func TestLayers(t *testing.T) {
	need.LongRun(t)
	again, moved, holes := 0, 0, 0
	for _, seed := range seeds.List(t, 1, 30) {
		fsys := disk.NewMem(seed).FS()
		m := &model{
			rig: newRig(t, fsys), rng: rand.New(rand.NewPCG(seed, 3)),
			files: map[FileID][]byte{}, snaps: map[string][]byte{}, attrs: map[FileID]Attr{},
		}
		m.v.MarkConsistent(0)
		for i := range 2 {
			f := m.must(in(rootDir, Create, fmt.Sprint("f", i)))
			m.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(modelFrom))}))
			m.files[f.File], m.attrs[f.File] = []byte{}, f
		}
		var waiting []Op
		for step := range 120 {
			waiting = append(waiting, m.pick())
			for len(waiting) > m.rng.IntN(6) {
				op := waiting[0]
				waiting = waiting[1:]
				removed := FileID(0)
				if op.Kind == Remove {
					removed = m.v.table.inodes[RootID].dir.lookup(op.Name)
				}
				r := m.do(op)
				if r.Err == EUNPREPARED {
					again++
					if _, err := m.v.Prepare(&op); err != nil {
						t.Fatal(err)
					}
					if r = m.do(op); r.Err == EUNPREPARED {
						t.Fatalf("seed %d: prepared in vain: %+v", seed, op)
					}
				}
				if op.Kind == Merge && r.Err == OK {
					moved++
				}
				m.happened(op, r, removed)
				m.check(fmt.Sprintf("seed %d, step %d, kind %d, errno %d", seed, step, op.Kind, r.Err))
			}
		}
		holes += m.holes
		m.checkpoint()
		before := m.digest(true)
		m.log = nil
		m.open(fsys, Options{})
		m.v.MarkConsistent(0)
		if m.digest(true) != before {
			t.Fatalf("seed %d: another volume after a restart", seed)
		}
		m.check(fmt.Sprintf("seed %d, opened again", seed))
		for key := range maps.Clone(m.snaps) {
			var f Attr
			var name string
			fmt.Sscan(key, &f.File, &name)
			f.Gen = 1
			m.tidy()
			used, alone := m.v.Stat().UsedBytes, m.v.ExclusiveBytes(FileRef{File: f.File, Gen: f.Gen}, name)
			op := snap(DeleteSnapshot, name, f)
			m.happened(op, m.do(op), 0)
			m.tidy()
			if now := m.v.Stat().UsedBytes; now != used-alone {
				t.Fatalf("seed %d: without %q %d bytes are used, of %d of which it held %d alone", seed, key, now, used, alone)
			}
		}
		m.tidy()
		m.check(fmt.Sprintf("seed %d, tidied", seed))
		if len(m.files) == 1 && len(m.v.table.layers) > 1 {
			t.Fatalf("seed %d: one file is left, and %d layers", seed, len(m.v.table.layers))
		}
	}
	if again < 10 || moved < 30 || holes < 30 {
		t.Errorf("%d writes were prepared again, %d steps merged layers, %d holes were made", again, moved, holes)
	}
}
