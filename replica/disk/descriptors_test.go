package disk

import (
	"errors"
	"fmt"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// Goal: who needs a descriptor where there is none has some closed and waits; all other errors are its own; it ends with stop.
func TestRetryOnEMFILE(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := NewMem(1)
		mem.SetHandles(3)
		stop := make(chan struct{})
		var idle []File
		released := 0
		fs := RetryOnEMFILE(mem.FS(), func() {
			released++
			if len(idle) > 0 {
				check(t, idle[0].Close())
				idle = idle[1:]
			}
		}, stop)
		check(t, fs.MkdirAll("dir"))
		for i := range 5 {
			idle = append(idle, create(t, fs.Sub("dir"), fmt.Sprint(i)))
		}
		if released != 2 {
			t.Errorf("files were closed %d times, want 2", released)
		}
		if _, err := fs.Open("none", ReadOnly); !errors.Is(err, syscall.ENOENT) {
			t.Errorf("a file that is not there: %v", err)
		}
		create(t, fs, "dir/5")
		idle = nil
		time.AfterFunc(time.Minute, func() { close(stop) })
		if _, err := fs.Open("dir/0", ReadOnly); !NoDescriptor(err) {
			t.Errorf("stopped while it waited: %v", err)
		}
	})
}

// Goal: a disk in memory has as many inodes as it is given, and tells how many are left, also after a crash.
func TestMem_Files(t *testing.T) {
	mem := NewMem(1)
	mem.SetFiles(4) // the root and three more
	fs := mem.FS()
	check(t, fs.MkdirAll("dir"))
	left := func(fs FS) uint64 {
		s, err := fs.Space()
		check(t, err)
		return s.FreeFiles
	}
	create(t, fs, "dir/a")
	create(t, fs, "dir/b")
	if _, err := fs.Open("dir/c", Create); !IsNoSpace(err) || left(fs) != 0 {
		t.Errorf("one too many: %v, %d left", err, left(fs))
	}
	check(t, fs.Remove("dir/a"))
	check(t, fs.SyncDir("dir"))
	check(t, fs.SyncDir("."))
	if n := left(fs); n != 1 {
		t.Errorf("one was removed, and %d are left", n)
	}
	mem.Crash()
	if n := left(mem.FS()); n != 1 {
		t.Errorf("after a crash %d are left, want 1", n)
	}
}

// Goal: the real disk tells of its inodes.
func TestOS_Files(t *testing.T) {
	s, err := OS(t.TempDir()).Space()
	if err != nil || s.TotalFiles == 0 || s.FreeFiles == 0 || s.FreeFiles > s.TotalFiles {
		t.Errorf("%+v, %v", s, err)
	}
}
