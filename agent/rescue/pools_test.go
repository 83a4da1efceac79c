package rescue

import (
	"bytes"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"trinas/replica"
	"trinas/replica/disk"
)

// Goal: after the loss of the data disk, a pool's disk alone gives the files of its last checkpoint.
func TestOpen_PoolAlone(t *testing.T) {
	data, mountPoint := makeDataDir(t, len(committedOps())), t.TempDir()
	pool := filepath.Join(mountPoint, "pool-hdd-0123abcd-1-89abcdef")
	if err := errors.Join(os.Mkdir(pool, 0o700), os.Rename(filepath.Join(data, volumesDir()), filepath.Join(pool, volumesDir())), os.RemoveAll(data)); err != nil {
		t.Fatal(err)
	}
	s, dest := openStore(t, mountPoint, Options{}), filepath.Join(t.TempDir(), "disk.img")
	if s.PoolAlone != pool || !s.WithoutLog {
		t.Errorf("it reads %q, and WithoutLog is %v", s.PoolAlone, s.WithoutLog)
	}
	if err := (&Copier{Volume: vm(t, s)}).Copy(t.Context(), "images/disk.img", dest); err != nil {
		t.Fatal(err)
	}
	if got, err := os.ReadFile(dest); !bytes.Equal(got, content()) {
		t.Errorf("the copy differs (%v)", err)
	}
}

// Goal: the copy of an interrupted move loses against the replica, even with a later checkpoint. Without
// the other pool it counts as unfinished.
func TestOpen_ArrivingCopy(t *testing.T) {
	original, copied := makeDataDir(t, 2), makeDataDir(t, len(committedOps()))
	pool := filepath.Join(t.TempDir(), "pool-hdd-0123abcd-1-89abcdef")
	if err := errors.Join(os.WriteFile(filepath.Join(copied, replica.VolumeDir(testVolume), replica.ArrivingFile), nil, 0o600), os.Rename(copied, pool)); err != nil {
		t.Fatal(err)
	}
	holders := []*source{{pool: "hdd", base: disk.OS(pool)}, {base: disk.OS(original)}}
	if from := newest(testVolume, holders, nil, Options{Scratch: t.TempDir(), Log: slog.New(slog.DiscardHandler)}); from != holders[1] {
		t.Error("the copy was chosen")
	}
	if !vm(t, openStore(t, pool, Options{})).Unfinished {
		t.Error("the copy alone counts as finished")
	}
}
