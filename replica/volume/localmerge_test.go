package volume

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

// anyGCStep is like NextGCStep, but mostly merges locally, and sometimes freezes a top layer for that.
func (r *rig) anyGCStep(rng *rand.Rand) (*Op, error) {
	for _, task := range r.v.GCTasks() {
		if task.Local = rng.IntN(4) > 0; task.Local && task.Image != 0 && task.Bytes > 0 {
			return &Op{Kind: FreezeTop, File: task.Layer}, nil
		}
		ops, err := r.v.GCSteps(task, 1, 1)
		if err != nil && !errors.Is(err, ErrUnverified) {
			return nil, err
		}
		if len(ops) > 0 {
			return ops[0], nil
		}
	}
	return nil, nil
}

// merging is an image of mergedExtents whose frozen upper layer, source, is ready to be merged locally.
type merging struct {
	*rig
	mem    *disk.Mem
	image  Attr
	source ObjectID
}

const mergedExtents = 3

func newData(extent int) []byte { return bytes.Repeat([]byte{byte(10 + extent)}, ExtentBytes) }

func startMerging(t *testing.T) *merging {
	m := &merging{mem: disk.NewMem(1)}
	m.rig = newRig(t, m.mem.FS())
	m.v.MarkConsistent(0)
	m.image = m.must(in(rootDir, Create, "image"))
	for n := range mergedExtents {
		m.must(on(m.image, Write).data(uint64(n)*ExtentBytes, bytes.Repeat([]byte{1}, ExtentBytes)))
	}
	m.must(snap(Snapshot, "s", m.image))
	for n := range mergedExtents {
		m.must(on(m.image, Write).data(uint64(n)*ExtentBytes, newData(n)))
	}
	m.must(snap(DeleteSnapshot, "s", m.image))
	m.source = m.v.GCTasks()[0].Layer
	m.must(Op{Kind: FreezeTop, File: m.source})
	m.checkpoint()
	return m
}

func (m *merging) nextStep() Op {
	m.t.Helper()
	task := m.v.GCTasks()[0]
	task.Local = true
	ops, err := m.v.GCSteps(task, 1, 1)
	if err != nil {
		m.t.Fatal(err)
	}
	return *ops[0]
}

func (m *merging) mustRead() {
	m.t.Helper()
	for n := range mergedExtents {
		if got := m.ask(on(m.image, Read).read(uint64(n)*ExtentBytes, ExtentBytes)); !bytes.Equal(got.Data, newData(n)) {
			m.t.Errorf("extent %d has other bytes", n)
		}
	}
}

// sourceExtents returns how many extents the source takes on the disk, or -1 if it is gone.
func (m *merging) sourceExtents() int {
	info, err := m.mem.FS().Stat(object.Path(m.source))
	if err != nil {
		return -1
	}
	return int(info.AllocatedBytes / ExtentBytes)
}

// Goal: the entries carry no data. The source keeps each block until a checkpoint covers its merge, and
// a verification does not take that for damage.
func TestLocalMerge_KeepsSource(t *testing.T) {
	m := startMerging(t)
	expect := func(extents, retained int) {
		t.Helper()
		if got := m.sourceExtents(); got != extents || m.v.RetainedBytes() != uint64(retained)*ExtentBytes {
			t.Errorf("the source has %d extents and %d retained bytes, want %d and %d extents", got, m.v.RetainedBytes(), extents, retained)
		}
	}
	if m.must(m.nextStep()); len(m.log[len(m.log)-1]) > 2<<10 {
		t.Errorf("the entry has %d bytes", len(m.log[len(m.log)-1]))
	}
	expect(3, 1)
	m.must(Op{Kind: VerifyRange, File: m.source, Count: 1})
	if d, err := m.v.Compared(t.Context(), m.index); err != nil || d.Parts[0].Checksums != SumsRight {
		t.Errorf("the merged extent of the source: %+v, %v", d.Parts, err)
	}
	m.checkpoint()
	expect(2, 0)
	for len(m.v.GCTasks()) > 0 {
		m.must(m.nextStep())
	}
	expect(2, 2)

	m.mem.Crash()
	m.open(m.mem.FS(), Options{})
	m.v.MarkConsistent(0)
	m.mustRead()
	m.checkpoint()
	if expect(-1, 0); m.v.Layered() {
		t.Error("the image still has layers")
	}
}

// Goal: a replica whose source is damaged never serves the block, and asks for a repair.
func TestLocalMerge_DamagedSource(t *testing.T) {
	m := startMerging(t)
	step := m.nextStep() // as the primary plans it
	file, err := m.mem.FS().Open(object.Path(m.source), disk.ReadWrite)
	if err == nil {
		_, err = file.WriteAt([]byte("rot"), 5*disk.BlockBytes)
	}
	if err != nil {
		t.Fatal(err)
	}
	m.must(step)
	if _, err := m.v.Query(new(on(m.image, Read).read(0, ExtentBytes))); !isBad(err) {
		t.Error("the damaged block is served")
	}
	if bad := m.v.BadExtents(); len(bad) != 1 || bad[0] != (ExtentAt{m.image.File, 0}) {
		t.Errorf("extents to repair: %v", bad)
	}
	if left, err := m.v.RepairFrom(ExtentAt{ID: m.image.File}, newData(0), m.index); left != 0 || err != nil {
		t.Errorf("repair: %d blocks are left, %v", left, err)
	}
	m.mustRead()
}

// Goal: a source that outlives its checkpoint is removed at the next start, and no other object is.
func TestLocalMerge_Orphan(t *testing.T) {
	m := startMerging(t)
	for len(m.v.GCTasks()) > 0 {
		m.must(m.nextStep())
	}
	m.must(snap(Snapshot, "later", m.image))
	m.must(on(m.image, Write).data(0, newData(0)))
	m.mem.OnOp(func(op, name string, _, _ int64) error {
		if op == "remove" && name == object.Path(m.source) {
			m.mem.Kill()
		}
		return nil
	})
	if _, err := m.v.Checkpoint(t.Context()); err == nil {
		t.Fatal("the checkpoint has not removed the source")
	}
	m.mem.OnOp(nil)
	m.open(m.mem.FS(), Options{})
	m.v.MarkConsistent(0)
	if before, err := m.sourceExtents(), m.v.removeOrphans(t.Context()); before < 0 || err != nil || m.sourceExtents() >= 0 {
		t.Errorf("the source had %d extents, and has %d: %v", before, m.sourceExtents(), err)
	}
	m.mustRead()
}
