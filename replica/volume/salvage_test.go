package volume

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"reflect"
	"slices"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/object"
)

func salvage(fsys disk.FS, canReplay bool) (*Volume, *SalvageReport, error) {
	return Salvage(fsys, SalvageOptions{Rescue: func(*BadBlock) {}, ID: 7, Found: fsys,
		CanReplay: func(_, _, _ uint64) bool { return canReplay }})
}

// salvageRig returns a volume with directories, links, a sparse file and a file with a snapshot, and
// the file that holds its table. The last write comes after the only checkpoint.
func salvageRig(t testing.TB, mem *disk.Mem, opt Options) (r *rig, tableName string) {
	r = newRig(t, mem.FS())
	r.open(mem.FS(), opt)
	r.v.MarkConsistent(0)
	dir := rootDir
	for i := range 6 {
		dir = r.must(in(dir, MkDir, fmt.Sprint("dir", i)))
		file := r.must(in(dir, Create, "file"))
		r.must(on(file, Write).data(0, []byte("data")).by(1, uint32(r.index)))
		r.must(on(file, Link).to(rootDir, fmt.Sprint("link", i)))
		link := in(dir, Symlink, "symlink")
		link.Target = "file"
		r.must(link)
	}
	image := r.must(in(rootDir, Create, "image"))
	for num := range uint64(inlineExtents + 1) {
		r.must(on(image, Write).data(num*ExtentBytes, bytes.Repeat([]byte{1}, disk.BlockBytes)))
	}
	r.must(snap(Snapshot, "s", image))
	r.must(on(image, Write).data(2*ExtentBytes, bytes.Repeat([]byte{2}, disk.BlockBytes)))
	r.checkpoint()
	r.must(on(image, Write).data(disk.BlockBytes, bytes.Repeat([]byte{3}, disk.BlockBytes)))
	if r.v.saved.table != nil {
		return r, r.v.saved.file.name()
	}
	return r, checkpointFile
}

// Goal: a file with a snapshot is put together from its layers although the table is damaged, with
// the blocks that were written after that table. Method: zeros among the inodes, or a cut that takes
// the block maps or the snapshots.
func TestSalvage_Layers(t *testing.T) {
	for i := range 4 {
		opt, cut := Options{WholeTableBytes: int64(i % 2)}, i >= 2
		mem := disk.NewMem(1)
		_, name := salvageRig(t, mem, opt)
		b, err := disk.ReadFile(mem.FS(), name)
		must(t, err)
		if cut {
			b = b[:len(bytes.TrimRight(b, "\x00"))-45]
		} else {
			clear(b[600:900])
		}
		replaceFile(t, mem.FS(), name, b)
		v, report, err := salvage(mem.FS(), false)
		must(t, err)
		image := v.table.inodes[v.table.inodes[RootID].dir.lookup("image")]
		if image == nil {
			t.Fatalf("%s: the image is missing: %+v", name, report)
		}
		for off, want := range map[uint64]byte{0: 1, disk.BlockBytes: 3, ExtentBytes: 1, 2 * ExtentBytes: 2} {
			op := on(image.attr(), Read).read(off, 1)
			if res, err := v.Query(&op); err != nil || !bytes.Equal(res.Data, []byte{want}) {
				t.Errorf("%s: byte %d is %v, not %d: %v", name, off, res.Data, want, err)
			}
		}
		must(t, v.Close())
	}
}

// Goal: a block that the disk cannot read costs only the files that it describes.
func TestSalvage_ReadError(t *testing.T) {
	mem := disk.NewMem(1)
	r := newRig(t, mem.FS())
	for i := range 200 {
		r.must(in(rootDir, MkDir, fmt.Sprint(i)))
	}
	r.checkpoint()
	mem.OnOp(func(op, name string, off, n int64) error {
		if op == "read" && name == checkpointFile && off < 4*disk.BlockBytes && off+n > 3*disk.BlockBytes {
			return syscall.EIO
		}
		return nil
	})
	v, report, err := salvage(mem.FS(), false)
	must(t, err)
	defer v.Close()
	if found := v.table.inodes[RootID].dir.len(); found < 150 || found == 200 || found+len(report.Missing) != 200 {
		t.Errorf("%d directories were found, and %d are reported as missing", found, len(report.Missing))
	}
}

// Goal: no damage makes a salvage panic or hang, and the result is a tree whose files can be listed
// and read. Method: seeded mixtures of flipped, zeroed, random, copied and cut ranges.
func TestSalvage_RandomDamage(t *testing.T) {
	for _, opt := range []Options{{}, {WholeTableBytes: 1}} {
		mem := disk.NewMem(1)
		_, name := salvageRig(t, mem, opt)
		intact, err := disk.ReadFile(mem.FS(), name)
		must(t, err)
		for seed := range uint64(400) {
			replaceFile(t, mem.FS(), name, damageRandomly(rand.New(rand.NewPCG(seed, 0)), slices.Clone(intact)))
			t.Run(fmt.Sprint(name, "/", seed), func(t *testing.T) {
				v, _, err := salvage(mem.FS(), false)
				must(t, err)
				defer v.Close()
				must(t, v.table.check())
				for in := v.table.first; in != nil; in = in.next {
					op := on(in.attr(), map[FileType]Kind{Regular: Read, Directory: ReadDir, SymLink: ReadLink}[in.typ]).read(0, 8192)
					if op.Size = 8192; op.Kind != 0 && (v.Path(in.id) != "" || in.id == RootID) {
						_, _ = v.Query(&op) // an error is an answer too
					}
				}
			})
		}
	}
}

func damageRandomly(rng *rand.Rand, b []byte) []byte {
	used := len(bytes.TrimRight(b, "\x00"))
	for range 1 + rng.IntN(12) {
		at := rng.IntN(used)
		part := b[at:min(used, at+1+rng.IntN(1<<rng.IntN(10)))]
		switch rng.IntN(5) {
		case 0:
			clear(part)
		case 1:
			for i := range part {
				part[i] = byte(rng.Uint32())
			}
		case 2:
			copy(part, b[rng.IntN(used):])
		default:
			part[0] ^= 1 << rng.IntN(8)
		}
	}
	if rng.IntN(8) == 0 {
		return b[:rng.IntN(used)]
	}
	return b
}

// Goal: a file without a name and an object with the same ID do not replace each other.
func TestSalvage_SameIDTwice(t *testing.T) {
	table := newTable()
	table.add(newSalvagedDirectory(RootID, RootID, 0o755))
	b := &salvagedTree{table: &table, report: &SalvageReport{}, nextID: firstSalvagedID}
	b.addUnnamed(5, newSalvagedDirectory(5, RootID, 0o700))
	b.addUnnamed(5, &inode{id: b.newID(), typ: Regular})
	if err := table.check(); err != nil || b.lostFound.dir.lookup("0000000000000005.1") == 0 {
		t.Errorf("lost+found has %v: %v", b.lostFound.dir.names, err)
	}
}

// Goal: a directory with neither a table nor an object is no volume.
func TestSalvage_Nothing(t *testing.T) {
	if _, _, err := salvage(disk.NewMem(1).FS(), false); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
}

// Goal: a replay from a table that is older than the last checkpoint gives the right bytes, although
// it repeats punches and truncations that precede indirect writes. Method: random histories with
// snapshots lose their checkpoint, and are replayed from the volume's creation.
func TestSalvage_ReplaysIndirectWrites(t *testing.T) {
	for seed := range uint64(3) {
		d := newIndirectRig(t, seed)
		var log [][]byte // a checkpoint clears the writer's own
		keep := func() { log = append(log, d.logged[len(log):d.good.index+1]...) }
		d.log(d.next(), d.write(32, 1), on(d.file(), Deallocate).read(32*quarter, quarter))
		d.commitAll()
		keep()
		d.checkpoint()
		if d.log(d.next(), d.write(32, 4)) != 1 {
			t.Fatal("the write is not indirect")
		}
		for range 60 * seed {
			keep()
			d.step()
		}
		d.commitAll()
		keep()
		d.checkpoint()
		found, overlay := d.mem.FS(), disk.NewMem(seed).FS()
		must(t, found.Remove(checkpointFile))
		copyTree(t, found, overlay)

		v, report, err := salvage(overlay, true)
		if err != nil || !report.Replayable || report.KnownApplied != d.good.index {
			t.Fatalf("seed %d: %+v, %v", seed, report, err)
		}
		var indirectEntries []Entry
		for i := v.applied + 1; i <= d.good.index; i++ {
			if IsIndirectEntry(log[i]) {
				indirectEntries = append(indirectEntries, Entry{i, log[i]})
			}
		}
		must(t, v.RecoverIntents(indirectEntries, d.good.index))
		for i := v.applied + 1; i <= d.good.index; i++ {
			must(t, v.RestoreIndirect(Entry{i, log[i]}, found))
			_, err := v.Apply(i, 1, log[i])
			must(t, err)
		}
		v.MarkConsistent(0)
		d.v = v
		for at := uint64(0); at < indirectEnd/quarter; at += 4 {
			d.reads(at)
		}
		checkSums(t, v)
		must(t, v.Close())
	}
}

// Goal: an unreadable sector costs one block of an indirect write that a salvage has to restore.
func TestSalvage_UnreadableIndirectWrite(t *testing.T) {
	const start, bad = 32 * quarter, 32*quarter + disk.BlockBytes
	d := newIndirectRig(t, 0)
	d.checkpoint()
	index := d.next()
	if d.log(index, d.write(32, 4)) != 1 {
		t.Fatal("the write is not indirect")
	}
	d.commitAll()
	name, overlay := object.Path(d.file().File), disk.NewMem(1).FS()
	copyTree(t, d.mem.FS(), overlay)
	must(t, d.mem.MakeUnreadable(name, bad))
	v, err := Open(overlay, Options{Rescue: func(*BadBlock) {}})
	must(t, err)
	defer v.Close()
	must(t, v.objects.Change(d.file().File, start, MaxIOBytes, false, func(f *object.File) error { return f.PunchHole(start, MaxIOBytes) }))

	entry := Entry{index, d.logged[index]}
	must(t, v.RecoverIntents([]Entry{entry}, index))
	must(t, v.RestoreIndirect(entry, d.mem.FS()))
	_, err = v.Apply(index, 1, entry.Data)
	must(t, err)
	found, err := v.Inspect(d.file().File, d.file().Gen, start, start+MaxIOBytes)
	if want := (Inspection{Unreadable: []Run{{Offset: bad, End: bad + disk.BlockBytes}}}); err != nil || !reflect.DeepEqual(found, want) {
		t.Errorf("the write's range has %+v, %v; want %+v", found, err, want)
	}
}

func copyTree(t *testing.T, from, to disk.FS) {
	names, err := from.List(".")
	must(t, errors.Join(err, to.MkdirAll(".")))
	for _, name := range names {
		info, err := from.Stat(name)
		if must(t, err); info.Dir {
			copyTree(t, from.Sub(name), to.Sub(name))
		} else {
			replaceFile(t, to, name, readDamaged(from, name))
		}
	}
}
