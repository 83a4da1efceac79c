package volume

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
)

// Goal: no crash leaves a checkpoint that refers to a table file without a name. Method: the power
// fails after the first checkpoint with a table file was renamed into place, and before that rename
// is synced. The seeds decide which unsynced directory entries survive.
func TestCheckpoint_TableFileNameIsDurable(t *testing.T) {
	referring := 0
	for seed := range uint64(256) {
		mem := disk.NewMem(seed)
		r := newRig(t, mem.FS())
		r.open(mem.FS(), Options{WholeTableBytes: 1})
		r.must(in(rootDir, MkDir, "images"))
		renamed := false
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if renamed = renamed || op == "rename"; renamed && op == "syncdir" {
				mem.Crash()
			}
			return nil
		})
		if _, err := r.v.Checkpoint(t.Context()); err == nil {
			t.Fatal("the crash did not interrupt the checkpoint")
		}
		mem.OnOp(nil)
		v, err := Open(mem.FS(), Options{})
		if err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
		if v.saved.table != nil {
			referring++
		}
		must(t, v.Close())
	}
	if referring == 0 {
		t.Error("the new checkpoint survived no crash, so nothing was tested")
	}
}

// Goal: a record of many frames may break off anywhere. The earlier record stays whole, and a shorter
// one can follow it. Method: the disk is full, or the power fails, at each operation in turn.
func TestTableRecord_Interrupted(t *testing.T) {
	source := rand.NewChaCha8([32]byte{1})
	randomTable := func(frames int) *savedTable {
		s := &savedTable{metadata: make([]byte, frames*frameBytes)}
		_, _ = source.Read(s.metadata) // never fails
		return s
	}
	const frames = 6
	old, large, small := randomTable(2), randomTable(frames), randomTable(1)
	for name, interrupt := range map[string]func(*disk.Mem) error{
		"full disk": func(*disk.Mem) error { return syscall.ENOSPC },
		"power cut": func(mem *disk.Mem) error { mem.Crash(); return nil },
	} {
		for at := 1; ; at++ {
			mem := disk.NewMem(uint64(at))
			write := func(file tableFile, from, to *savedTable) (tableFile, error) {
				return file.appendRecord(t.Context(), mem.FS(), func(w *recordWriter) { writeChanges(w, from, to) })
			}
			check := func(file tableFile, want *savedTable) {
				t.Helper()
				if got, _, _, err := loadTableFile(mem.FS(), file); err != nil || !bytes.Equal(got.metadata, want.metadata) {
					t.Fatalf("%s at operation %d: the table is not read back: %v", name, at, err)
				}
			}
			first, err := write(tableFile{generation: 1}, &savedTable{}, old)
			must(t, err)
			ops := 0
			mem.OnOp(func(op, _ string, _, _ int64) error {
				if op != "write" && op != "sync" {
					return nil
				}
				if ops++; ops == at {
					return interrupt(mem)
				}
				return nil
			})
			_, err = write(first, old, large)
			mem.OnOp(nil)
			if ops < at {
				if err != nil || ops <= frames {
					t.Fatalf("%s: the whole record took %d operations: %v", name, ops, err)
				}
				break
			}
			if err == nil {
				t.Fatalf("%s at operation %d: no error", name, at)
			}
			check(first, old)
			second, err := write(first, old, small)
			must(t, err)
			mem.Crash()
			check(second, small)
		}
	}
}

// Goal: Open refuses a table file that is intact in itself, but is not the one that the checkpoint
// was written with. Method: two volumes with different histories exchange their table files.
func TestOpen_ForeignTableFile(t *testing.T) {
	// history takes one checkpoint for each number, after creating that many directories.
	history := func(prefix string, directories ...int) (disk.FS, tableFile) {
		fsys := disk.NewMem(1).FS()
		r := newRig(t, fsys)
		r.open(fsys, Options{WholeTableBytes: 1})
		for _, n := range directories {
			for range n {
				r.must(in(rootDir, MkDir, prefix+strings.Repeat("x", int(r.index))))
			}
			r.v.saved.baseBytes = 1 << 30 // prevents a rewrite
			r.checkpoint()
		}
		return fsys, r.v.saved.file
	}
	for name, c := range map[string]struct {
		own, other []int
		sameLength bool
		want       string
	}{
		"one record":                 {[]int{1}, []int{1}, true, "does not belong"},
		"older, of the same length":  {[]int{5, 5}, []int{1, 1}, true, "does not belong"},
		"other record boundaries":    {[]int{1, 1}, []int{40}, true, "does not belong"},
		"more records":               {[]int{1}, []int{1, 1}, false, "does not belong"},
		"a record crosses the end":   {[]int{1}, []int{40}, false, "a record is cut short"},
		"older, with a record fewer": {[]int{1, 1}, []int{1}, false, "it is cut short"},
	} {
		t.Run(name, func(t *testing.T) {
			fsys, own := history("a", c.own...)
			otherFS, other := history("b", c.other...)
			if own.name() != other.name() || (own.length == other.length) != c.sameLength {
				t.Fatalf("the table files are not as this case needs them: %+v and %+v", own, other)
			}
			content, err := disk.ReadFile(otherFS, other.name())
			must(t, err)
			replaceFile(t, fsys, own.name(), content)
			if _, err := Open(fsys, Options{}); !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want damage with %q", err, c.want)
			}
		})
	}
}

func replaceFile(t testing.TB, fsys disk.FS, name string, content []byte) {
	t.Helper()
	file, err := fsys.Open(name, disk.Create)
	must(t, err)
	must(t, file.Truncate(0))
	_, err = file.WriteAt(content, 0)
	must(t, errors.Join(err, file.Close()))
}
