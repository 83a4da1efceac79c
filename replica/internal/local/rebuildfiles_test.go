package local

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/volume"
)

// Goal: a loss of power at any operation of a rebuild's end leaves the note for as long as anything of the old copy is there, so
// that the next run removes it; and nothing once the end has returned. Method: the k-th operation crashes the disk, for
// every k, with several chances of what is lost; then it is done again, as by the next run.
func TestRemoveRebuild_CutShort(t *testing.T) {
	const vol = volume.ID(7)
	dir := rebuildDir(vol)
	files := []string{dir + "/" + rebuildFile, dir + "/" + rebuildOld + "/checkpoint", dir + "/" + rebuildOld + "/objects/1", dir + "/" + rebuildOld + "/objects/2"}
	there := func(fsys disk.FS, name string) bool {
		_, err := fsys.Stat(name)
		return !errors.Is(err, fs.ErrNotExist)
	}
	cuts := 0
	for seed := range uint64(20) {
		for k := 1; ; k++ {
			mem := disk.NewMem(seed)
			sv := New(Config{Env: &env.Env{Disk: mem.FS()}})
			for _, name := range files {
				if err := disk.ReplaceFile(sv.Disk, name, []byte("x")); err != nil {
					t.Fatal(err)
				}
			}
			for _, name := range []string{dir + "/" + rebuildOld, dir, datadir.RebuildsDir, "."} {
				if err := sv.Disk.SyncDir(name); err != nil {
					t.Fatal(err)
				}
			}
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
			err := sv.removeRebuild(vol)
			mem.OnOp(nil)
			if done := ops < k; done != (err == nil) {
				t.Fatalf("seed %d, cut at operation %d of %d: %v", seed, k, ops, err)
			}
			mem.Crash()
			sv.Disk = mem.FS()
			if ops < k {
				if there(sv.Disk, dir) {
					t.Fatalf("seed %d: removed, and it is there", seed)
				}
				break
			}
			cuts++
			if there(sv.Disk, dir+"/"+rebuildOld) && !there(sv.Disk, files[0]) {
				t.Fatalf("seed %d, cut at operation %d: the old copy is there without the note", seed, k)
			}
			if !there(sv.Disk, files[0]) {
				sv.clearRebuild(vol) // as loadRebuilds does
			} else if err := sv.removeRebuild(vol); err != nil {
				t.Fatalf("seed %d, cut at operation %d: the next run: %v", seed, k, err)
			}
			if there(sv.Disk, dir) {
				t.Fatalf("seed %d, cut at operation %d: something is left after the next run", seed, k)
			}
		}
	}
	if cuts < 20*5 {
		t.Errorf("only %d operations were cut", cuts)
	}
}

// Goal: an end that fails at any operation, with the power on, ends when it is tried again.
func TestRemoveRebuild_Again(t *testing.T) {
	const vol = volume.ID(7)
	for k := 1; ; k++ {
		mem := disk.NewMem(1)
		sv := New(Config{Env: &env.Env{Disk: mem.FS()}})
		for _, name := range []string{rebuildFile, rebuildFile + ".new", rebuildOld + "/checkpoint"} {
			if err := disk.ReplaceFile(sv.Disk, rebuildDir(vol)+"/"+name, []byte("x")); err != nil {
				t.Fatal(err)
			}
		}
		ops := 0
		mem.OnOp(func(string, string, int64, int64) error {
			if ops++; ops == k {
				return syscall.EIO
			}
			return nil
		})
		failed := sv.removeRebuild(vol)
		if failed == nil {
			return
		}
		if err := sv.removeRebuild(vol); err != nil || sv.fileExists(rebuildDir(vol)) {
			t.Fatalf("after a failure at operation %d (%v): %v", k, failed, err)
		}
	}
}
