package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"trinas/replica/disk"
)

// largeRig returns a volume with four planted images of 64 GiB, whose table is written incrementally.
func largeRig(t testing.TB, fsys disk.FS) (*rig, []Attr) {
	const imageBytes = 64 << 30
	r := newRig(t, fsys)
	var files []Attr
	for i := range 4 {
		f := r.must(in(rootDir, Create, fmt.Sprint("disk", i)))
		r.must(on(f, SetAttr).set(SetAttrs{Size: new(uint64(imageBytes))}))
		must(t, r.v.Plant(f.File, slices.Values([]Run{{Offset: 0, End: imageBytes}})))
		files = append(files, f)
	}
	r.checkpoint()
	r.v.MarkConsistent(0)
	return r, files
}

func (r *rig) scatter(rng *rand.Rand, files []Attr, writes int) {
	for range writes {
		client := rng.IntN(len(files))
		op := on(files[client], Write).data(rng.Uint64N(16<<20)*disk.BlockBytes, bytes.Repeat([]byte{1}, disk.BlockBytes))
		r.must(op.by(uint64(client+1), uint32(r.index)))
	}
}

func tableFiles(t *testing.T, fsys disk.FS) []string {
	names, err := fsys.List(".")
	must(t, err)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, tableFilePrefix) })
}

// Goal: a checkpoint writes about as much as has changed, and a restart finds the same table. The
// file is rewritten before it has doubled, and the old one is removed.
func TestCheckpoint_Incremental(t *testing.T) {
	fsys, rng := disk.NewMem(1).FS(), rand.New(rand.NewPCG(1, 1))
	r, files := largeRig(t, fsys)
	r.scatter(rng, files, 1200) // fills the reply cache
	r.checkpoint()
	base := r.v.saved.baseBytes
	for round := 0; r.v.saved.file.generation == 1; round++ {
		if round == 5 {
			r.must(snap(Snapshot, "s", files...))
		}
		before, _ := r.v.CheckpointStats()
		r.scatter(rng, files, 20)
		r.checkpoint()
		after, _ := r.v.CheckpointStats()
		if r.v.saved.records > 1 && after-before > 2*disk.BlockBytes || r.v.saved.file.length > 2*base {
			t.Fatalf("round %d: %d bytes for 20 writes; the file has %d bytes, and began with %d", round, after-before, r.v.saved.file.length, base)
		}
		if round%50 == 7 {
			want := r.digest(false)
			if r.open(fsys, Options{}); r.digest(false) != want {
				t.Fatalf("round %d: the table is another after a restart", round)
			}
		}
	}
	if names := tableFiles(t, fsys); len(names) != 1 {
		t.Errorf("table files: %v", names)
	}
}

// Goal: once a table is small again, older releases can open it again.
func TestCheckpoint_WholeAgain(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	r, files := largeRig(t, fsys)
	if _, version, err := readImage(fsys, checkpointFile); version != checkpointIncremental || err != nil {
		t.Fatalf("format %d, %v", version, err)
	}
	for i := range files {
		r.must(in(rootDir, Remove, fmt.Sprint("disk", i)))
	}
	r.checkpoint()
	if _, version, err := readImage(fsys, checkpointFile); version != checkpointVersion || err != nil || len(tableFiles(t, fsys)) > 0 {
		t.Errorf("format %d, %v; table files: %v", version, err, tableFiles(t, fsys))
	}
}

// Goal: a disk without space for a second table file still gets its checkpoints.
func TestCheckpoint_AppendsOnFullDisk(t *testing.T) {
	mem := disk.NewMem(1)
	r, files := largeRig(t, mem.FS())
	r.v.saved.records = maxRecords
	mem.SetSpace(r.v.saved.baseBytes * 3 / 2)
	r.must(snap(Snapshot, "s", files...))
	if r.checkpoint(); r.v.saved.file.generation != 1 {
		t.Error("the table file was rewritten")
	}
}

// Goal: damage anywhere in a table file is found, also in its last record, and the message names the file.
func TestOpen_DamagedTableFile(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	r, files := largeRig(t, fsys)
	r.scatter(rand.New(rand.NewPCG(1, 1)), files, 5)
	r.checkpoint()
	saved := r.v.saved
	file, err := fsys.Open(saved.file.name(), disk.ReadWrite)
	must(t, err)
	fails := func(what string) {
		t.Helper()
		if _, err := Open(fsys, Options{}); !errors.Is(err, ErrDamaged) || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), saved.file.name()) {
			t.Fatalf("%s: %v", what, err)
		}
	}
	flipBit := func(off int64) {
		b := make([]byte, 1)
		_, err := file.ReadAt(b, off)
		_, err2 := file.WriteAt([]byte{b[0] ^ 0x10}, off)
		must(t, errors.Join(err, err2))
	}
	for _, off := range []int64{0, 3, 100, frameBytes + 5, saved.baseBytes / 2, saved.baseBytes, saved.baseBytes + 40} {
		flipBit(off)
		fails(fmt.Sprint("a bit flipped at ", off))
		flipBit(off)
	}
	_, err = file.WriteAt(make([]byte, 8), saved.baseBytes) // reads as the frame that ends a record
	must(t, err)
	want := fmt.Sprintf("at byte %d: a frame's checksum is wrong", saved.baseBytes)
	if _, err := Open(fsys, Options{}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("a frame without bytes: %v, want %q", err, want)
	}
	must(t, file.Truncate(saved.baseBytes))
	fails("the last record is missing")
	must(t, fsys.Remove(saved.file.name()))
	fails("the file is missing")
}

// Goal: a frozen table keeps its content while the volume changes, and every range of it equals the
// encoding that older releases read. A receiver shares the leaves that it has already.
func TestFrozenTable(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	r, files := largeRig(t, disk.NewMem(1).FS())
	r.must(snap(Snapshot, "s", files...))
	r.scatter(rng, files, 500)
	want := r.v.appendImage(nil, nil)
	table, err := r.v.FreezeTable()
	must(t, err)
	received, err := r.v.ReceiveTable(iotest.HalfReader(bytes.NewReader(want)), int64(len(want)))
	must(t, err)
	own, other := r.v.table.object(files[0].File), received.state.table.object(files[0].File)
	if !bytes.Equal(received.state.appendImage(nil, nil), want) || !own.Leaves[7].SameMemory(&other.Leaves[7]) {
		t.Error("the received table differs, or shares no memory")
	}

	r.scatter(rng, files, 500)
	r.must(snap(DeleteSnapshot, "s", files...))
	r.tidy()
	var got []byte
	for int64(len(got)) < table.EncodedBytes() {
		got = table.AppendRange(got, int64(len(got)), 1+rng.Int64N(100_000))
	}
	if !bytes.Equal(got, want) || !bytes.Equal(received.state.appendImage(nil, nil), want) {
		t.Errorf("the frozen table differs from byte %d of %d on, or the received one has changed", differs(got, want), len(want))
	}
}

// Goal: a patch reproduces the new string, and is small if little has changed or moved.
func TestPatch(t *testing.T) {
	for seed := range uint64(200) {
		rng := rand.New(rand.NewPCG(seed, 0))
		old := make([]byte, rng.IntN(1<<rng.IntN(17)))
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(old)
		now, edits := slices.Clone(old), rng.IntN(6)
		for range edits {
			from := rng.IntN(len(now) + 1)
			to := from + rng.IntN(len(now)-from+1)
			switch rng.IntN(3) {
			case 0:
				now = slices.Insert(now, from, []byte("inserted")...)
			case 1:
				now = slices.Delete(now, from, to)
			default:
				now = slices.Concat(now[:from], now[to:], now[from:to])
			}
		}
		patch := makePatch(old, now)
		got, err := applyPatch(nil, old, patch, uint64(len(now)))
		if err != nil || !bytes.Equal(got, now) || len(patch) > 64+300*edits {
			t.Fatalf("seed %d: %d edits of %d bytes give a patch of %d bytes; equal: %t, %v", seed, edits, len(old), len(patch), bytes.Equal(got, now), err)
		}
	}
}

// Goal: the metadata of many files passes through buffers of a few frames, and is read back whole.
func TestTableRecord_LargeMetadata(t *testing.T) {
	source := rand.NewChaCha8([32]byte{1})
	random := func(n int) []byte {
		b := make([]byte, n)
		_, _ = source.Read(b) // never fails
		return b
	}
	fsys, file, old := disk.NewMem(1).FS(), tableFile{generation: 1}, &savedTable{}
	// A patch is a few bytes longer than its literal, so some of these end exactly with a frame.
	for short := range 12 {
		now := &savedTable{metadata: random(8*frameBytes - short), smallSums: random(5*frameBytes - short)}
		var writer *recordWriter
		var err error
		file, err = file.appendRecord(t.Context(), fsys, func(w *recordWriter) {
			writer = w
			writeChanges(w, old, now)
		})
		must(t, err)
		if most := max(cap(writer.b), cap(writer.frames)); most > 3*frameBytes {
			t.Fatalf("a buffer has %d bytes, for %d bytes of metadata", most, len(now.metadata))
		}
		got, _, _, err := loadTableFile(fsys, file)
		must(t, err)
		if !bytes.Equal(got.metadata, now.metadata) || !bytes.Equal(got.smallSums, now.smallSums) {
			t.Fatalf("record %d is read back with other bytes", short)
		}
		old = now
	}
}

// Goal: no record makes Open panic, although its checksums are right.
func FuzzTableRecord(f *testing.F) {
	r := newRig(f, disk.NewMem(1).FS())
	file := r.must(in(rootDir, Create, "f"))
	for num := range uint64(2 * inlineExtents) {
		r.must(on(file, Write).data(num*100*ExtentBytes, []byte("data")))
		r.must(on(file, Write).data(num*100*ExtentBytes+num*disk.BlockBytes, []byte("data")))
	}
	table, err := r.v.FreezeTable()
	must(f, err)
	w := &recordWriter{}
	writeChanges(w, &savedTable{}, &savedTable{metadata: table.metadata, maps: table.mapsByKey()})
	f.Add(w.b)
	rng := rand.New(rand.NewPCG(1, 1))
	for range 300 {
		b := slices.Clone(w.b)
		b[rng.IntN(len(b))] = byte(rng.IntN(256))
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, record []byte) {
		fsys := disk.NewMem(1).FS()
		file, err := tableFile{generation: 1}.appendRecord(t.Context(), fsys, func(w *recordWriter) { w.b = record })
		must(t, errors.Join(err, writeImage(t.Context(), fsys, checkpointFile, checkpointIncremental, file.encode())))
		v, err := Open(fsys, Options{})
		if err == nil {
			err = v.Close()
		}
		if err != nil && (!errors.Is(err, ErrDamaged) || bytes.Equal(record, w.b)) {
			t.Error(err)
		}
	})
}
