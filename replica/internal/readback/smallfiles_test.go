package readback

import (
	"errors"
	"fmt"
	"sync"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/internal/damagetest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Goal: every kind of damage to a file that was written or read is reported, and repaired only on
// request. The real disk is used, so that the aligned reads are tested too.
func TestSmallFiles_Damage(t *testing.T) {
	for _, kind := range damagetest.Kinds() {
		for _, name := range []string{"read", "dir/written"} {
			fsys := disk.OS(t.TempDir())
			s := NewSmallFiles(fsys, "volumes")
			must(t, disk.ReplaceFile(fsys, "read", []byte("newer")))
			damagetest.Read(t, s, "read")
			must(t, disk.ReplaceFile(s, "dir/written", []byte("newer")))
			kind.Apply(t, fsys, name, []byte("older"))
			_, _ = disk.ReadFile(s, name) // a later read must not make the damage the expected content
			for _, repair := range []bool{false, true} {
				if found := s.Check(repair); len(found) != 1 || found[0].Path != fsys.Path(name) || found[0].Repaired != repair {
					t.Errorf("%s %s, repair %t: found %+v", kind, name, repair, found)
				}
			}
			if got := damagetest.Read(t, fsys, name); string(got) != "newer" {
				t.Errorf("%s %s: repaired to %q", kind, name, got)
			}
		}
	}
}

// Goal: a removed file is not missed, and is damage if it comes back. The excepted directory is ignored.
func TestSmallFiles_Removed(t *testing.T) {
	fsys := disk.NewMem(1).FS()
	s := NewSmallFiles(fsys, "volumes")
	must(t, errors.Join(disk.ReplaceFile(s, "a", nil), s.Remove("a"), disk.ReplaceFile(s, "volumes/b", nil), s.RemoveAll("volumes")))
	if found := s.Check(true); len(found) != 0 {
		t.Errorf("found %+v", found)
	}
	must(t, disk.ReplaceFile(fsys, "a", nil))
	if found := s.Check(true); len(found) != 1 || !found[0].Repaired || len(s.Check(false)) != 0 {
		t.Errorf("after it came back: found %+v", found)
	}
}

// Goal: neither a write that fails at any step nor a concurrent write is taken for damage.
func TestSmallFiles_NoFalseAlarm(t *testing.T) {
	mem := disk.NewMem(1)
	s := NewSmallFiles(mem.FS(), "volumes")
	for failAt := range 12 {
		ops := 0
		mem.OnOp(func(string, string, int64, int64) error {
			if ops++; ops > failAt {
				return syscall.ENOSPC
			}
			return nil
		})
		_ = disk.ReplaceFile(s, "a", fmt.Append(nil, failAt))
		mem.OnOp(nil)
		if found := s.Check(false); len(found) != 0 {
			t.Fatalf("after a failure at step %d: %+v", failAt, found)
		}
	}
	var writer sync.WaitGroup
	defer writer.Wait()
	writer.Go(func() {
		for i := range 2000 {
			_ = disk.ReplaceFile(s, "a", fmt.Append(nil, i))
		}
	})
	for range 2000 {
		if found := s.Check(false); len(found) != 0 {
			t.Fatalf("beside a writer: %+v", found)
		}
	}
}
