package cluster

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/volume"
)

// flip changes one byte of a file, durably.
func flip(t *testing.T, fsys disk.FS, name string, at int64) {
	t.Helper()
	f, err := fsys.Open(name, disk.ReadWrite)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1
	if _, err := f.WriteAt(b, at); err != nil {
		t.Fatal(err)
	}
	if err := f.Sync(); err != nil {
		t.Fatal(err)
	}
}

// spoils are the ways in which a file can be of no use.
var spoils = map[string]func(t *testing.T, fsys disk.FS, name string){
	"lost": func(t *testing.T, fsys disk.FS, name string) {
		if err := fsys.Remove(name); err != nil {
			t.Fatal(err)
		}
		if err := fsys.SyncDir(Dir); err != nil {
			t.Fatal(err)
		}
	},
	"sum flipped":  func(t *testing.T, fsys disk.FS, name string) { flip(t, fsys, name, 10) },
	"body flipped": func(t *testing.T, fsys disk.FS, name string) { flip(t, fsys, name, 200) },
	"empty": func(t *testing.T, fsys disk.FS, name string) {
		f, err := fsys.Open(name, disk.ReadWrite)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := f.Truncate(0); err != nil {
			t.Fatal(err)
		}
		if err := f.Sync(); err != nil {
			t.Fatal(err)
		}
	},
}

// savedMachine is a machine on an empty disk with entries up to index last, saved.
func savedMachine(t *testing.T, mem *disk.Mem, last uint64) *Machine {
	t.Helper()
	m := newMachine(t)
	m.fs = mem.FS()
	for i := uint64(9); i <= last; i++ {
		addVolume(t, m, i)
	}
	if index, err := m.Checkpoint(context.Background()); err != nil || index != last {
		t.Fatal(index, err)
	}
	return m
}

func addVolume(t *testing.T, m *Machine, index uint64) {
	t.Helper()
	if e := applyCommand(t, m, index, Command{Do: AddVolume, Volume: &Volume{Name: fmt.Sprint("v", index)}}); e != volume.OK {
		t.Fatalf("errno %d", e)
	}
}

// Goal: either file alone brings the state back, is complained of once, and is whole again after the next checkpoint.
func TestClusterFile_OneSpoilt(t *testing.T) {
	for how, spoil := range spoils {
		for _, name := range Files {
			t.Run(how+" "+name, func(t *testing.T) {
				fsys := savedMachine(t, disk.NewMem(1), 10).fs
				spoil(t, fsys, name)
				m, wrong, err := Open(fsys, "a")
				if err != nil || m.index != 10 || len(m.state.Volumes) != 2 {
					t.Fatalf("index %d, state %+v: %v", m.index, m.state, err)
				}
				if len(wrong) != 1 || !strings.Contains(wrong[0].Error(), name+" ") {
					t.Errorf("told: %v", wrong)
				}
				if _, err := m.Checkpoint(context.Background()); err != nil {
					t.Fatal(err)
				}
				for _, other := range Files {
					if s, err := readFile(fsys, other); err != nil || s.Index != 10 {
						t.Errorf("%s after the next checkpoint: entry %d, %v", other, s.Index, err)
					}
				}
				if _, wrong, err := Open(fsys, "a"); err != nil || len(wrong) > 0 {
					t.Errorf("after the next checkpoint: %v, %v", wrong, err)
				}
			})
		}
	}
}

// Goal: with no good file the node is told not to start, which files, what is wrong with each and what to do; only when
// neither was ever there is there nothing to tell.
func TestClusterFile_BothSpoilt(t *testing.T) {
	for how, spoil := range spoils {
		for other, spoilOther := range spoils {
			fsys := savedMachine(t, disk.NewMem(1), 10).fs
			spoil(t, fsys, Files[0])
			spoilOther(t, fsys, Files[1])
			m, _, err := Open(fsys, "a")
			if how == "lost" && other == "lost" { // the node looks at the log then (replica/open.go)
				if err != nil || m.index != 0 {
					t.Errorf("no file: index %d, %v", m.index, err)
				}
				continue
			}
			if err == nil {
				t.Errorf("%s and %s: no error", how, other)
				continue
			}
			for _, part := range []string{fsys.Path(Files[0]) + " is ", fsys.Path(Files[1]) + " is ", " bytes does not match", "trinas node replace a,", "Nothing was changed"} {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("%s and %s: %q does not say %q", how, other, err, part)
				}
			}
		}
	}
}

// Goal: a loss of power at any operation of a checkpoint leaves the state of before or of after it; of after, once it has
// returned, also if either file is lost then. The same of the first one that a node ever writes, after which one may be
// missing. Method: the k-th operation
// crashes the disk, for every k, with several chances of what is lost.
func TestClusterFile_CutShort(t *testing.T) {
	for _, first := range []bool{true, false} {
		cuts := 0
		for seed := range uint64(20) {
			for k := 1; ; k++ {
				mem := disk.NewMem(seed)
				m, before := newMachine(t), uint64(0)
				if first {
					m.fs = mem.FS()
				} else {
					m, before = savedMachine(t, mem, 10), 10
				}
				addVolume(t, m, 11)
				ops := 0
				mem.OnOp(func(string, string, int64, int64) error {
					if ops++; ops == k {
						mem.Crash()
					}
					if ops >= k {
						return syscall.EIO
					}
					return nil
				})
				_, err := m.Checkpoint(context.Background())
				mem.OnOp(nil)
				if done := ops < k; done != (err == nil) {
					t.Fatalf("seed %d, cut at operation %d of %d: %v", seed, k, ops, err)
				} else if done {
					mem.Crash()
				} else {
					cuts++
				}
				fsys := mem.FS()
				again, wrong, openErr := Open(fsys, "a")
				if openErr != nil || len(wrong) > 0 && !first || again.index != before && again.index != 11 || err == nil && again.index != 11 {
					t.Fatalf("seed %d, cut at operation %d: entry %d, %v, %v", seed, k, again.index, wrong, openErr)
				}
				if again.index == 0 {
					continue
				}
				if _, err := again.Checkpoint(context.Background()); err != nil { // as at a start
					t.Fatal(err)
				}
				mem.Crash()
				fsys = mem.FS()
				spoils["lost"](t, fsys, Files[seed%2])
				if left, _, err := Open(fsys, "a"); err != nil || left.index != again.index {
					t.Fatalf("seed %d, cut at operation %d: entry %d of %d is left: %v", seed, k, left.index, again.index, err)
				}
				if ops < k {
					break
				}
			}
		}
		if cuts < 20*12 {
			t.Errorf("only %d operations were cut", cuts)
		}
	}
}

// Goal: what a version before has written, one file of the two, is read without complaint, and counts where it is the newer
// one; what a newer version has written is refused whatever the other file holds.
func TestClusterFile_Versions(t *testing.T) {
	mem := disk.NewMem(1)
	m := savedMachine(t, mem, 10)
	writeOne := func(index uint64, format int) {
		s, err := readFile(m.fs, Files[1])
		if err != nil {
			t.Fatal(err)
		}
		s.Index, s.Copies, s.State.Format = index, 0, format
		raw, err := s.encode()
		if err == nil {
			err = disk.ReplaceFile(m.fs, Files[1], raw)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	writeOne(20, FirstFormat)
	again, wrong, err := Open(m.fs, "a")
	if err != nil || len(wrong) > 0 || again.index != 20 || again.saved != 0 {
		t.Errorf("a version before went on: entry %d, saved %d, %v, %v", again.index, again.saved, wrong, err)
	}
	spoils["lost"](t, m.fs, Files[0])
	if again, wrong, err = Open(m.fs, "a"); err != nil || len(wrong) > 0 || again.index != 20 {
		t.Errorf("an upgrade: entry %d, %v, %v", again.index, wrong, err)
	}
	if _, err := again.Checkpoint(context.Background()); err != nil {
		t.Fatal(err)
	}
	writeOne(5, newestFormat+1)
	if _, _, err = Open(m.fs, "a"); err == nil || !strings.Contains(err.Error(), fmt.Sprint("format ", newestFormat+1)) || !strings.Contains(err.Error(), "install the trinas version") {
		t.Errorf("a newer version's: %v", err)
	}
}
