package pool

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/env"
)

const stuckAfter = 5 * time.Second

// withPool runs test with the pool hdd, which is on mem.
func withPool(t *testing.T, test func(t *testing.T, s *Set, p *Pool, mem *disk.Mem)) {
	synctest.Test(t, func(t *testing.T) {
		e, mem := env.New(env.Env{Self: 1, Name: "n1", Disk: disk.NewMem(1).FS(), Log: slog.New(slog.DiscardHandler)}), disk.NewMem(2)
		id := datadir.Identity{Format: 1, Cluster: "0123456789abcdef", Node: 1}
		s := New(Config{Env: e, StuckAfter: stuckAfter, Identity: func() *datadir.Identity { return &id },
			PeerTime: func(context.Context, string) (time.Duration, bool) { return 0, false },
			OpenDir:  func(string) (disk.FS, error) { return mem.FS(), nil },
			Save: func(_ context.Context, named []datadir.Pool) error {
				id = id.WithPools(named)
				return nil
			}})
		defer s.Close()
		defer e.Wait()
		defer e.Cancel()
		s.Open(nil)
		if err := s.Add(t.Context(), "hdd", "/srv/hdd", nil); err != nil || id.Format != datadir.PoolsFormat {
			t.Fatalf("the identity has format %d: %v", id.Format, err)
		}
		test(t, s, s.Named("hdd"), mem)
	})
}

func openFile(t *testing.T, p *Pool) disk.File {
	t.Helper()
	dir, err := p.Dir()
	if err != nil {
		t.Fatal(err)
	}
	f, err := dir.Open("file", disk.Create)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

// Goal: a call that hangs returns an error that is no bad sector. When it completes later, it uses neither
// the caller's memory, nor overtakes the pool's next user.
func TestGuard_AbandonsCalls(t *testing.T) {
	withPool(t, func(t *testing.T, _ *Set, p *Pool, mem *disk.Mem) {
		f, began := openFile(t, p), time.Now()
		release := make(chan struct{})
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "write" || op == "writesync" && time.Since(began) < 10*time.Second {
				<-release
			}
			return nil
		})
		data := []byte("first")
		_, err := f.WriteAt(data, 0)
		if took := time.Since(began); !IsUnavailable(err) || disk.IsUnreadable(err) || took > diskhealth.RecoveryLimit+2*diskhealth.CheckEvery {
			t.Errorf("after %s: %v", took, err)
		}
		copy(data, "other")
		time.Sleep(time.Minute)
		if _, err := p.Dir(); err == nil {
			t.Error("the pool is back while its old write may still land")
		}
		close(release)
		time.Sleep(2 * diskhealth.CheckEvery)
		if _, err := openFile(t, p).ReadAt(data, 0); err != nil || !bytes.Equal(data, []byte("first")) {
			t.Errorf("the file has %q: %v", data, err)
		}
		if err := f.Sync(); !IsUnavailable(err) {
			t.Errorf("a file of the old attachment: %v", err)
		}
	})
}

// Goal: a disk that is only slow stays in service, and an idle one is not written to.
func TestGuard_SlowAndIdle(t *testing.T) {
	withPool(t, func(t *testing.T, _ *Set, p *Pool, mem *disk.Mem) {
		f, probes := openFile(t, p), 0
		mem.OnOp(func(op, name string, _, _ int64) error {
			switch {
			case op == "sync" && path.Base(name) == "file":
				time.Sleep(time.Minute)
			case op == "writesync":
				probes++
				time.Sleep(stuckAfter / 2)
			}
			return nil
		})
		time.Sleep(time.Minute)
		if synctest.Wait(); probes > 0 {
			t.Errorf("the idle disk had %d writes", probes)
		}
		if err := f.Sync(); err != nil {
			t.Errorf("a slow sync: %v", err)
		}
	})
}

// Goal: once the disk is unmounted, its files do not look lost, and nothing is created in the mount point.
func TestGuard_Unmounted(t *testing.T) {
	for name, do := range map[string]func(disk.FS) error{
		"open":  func(dir disk.FS) error { _, err := dir.Open("file", disk.ReadOnly); return err },
		"mkdir": func(dir disk.FS) error { return dir.MkdirAll("volumes") },
	} {
		withPool(t, func(t *testing.T, s *Set, p *Pool, mem *disk.Mem) {
			dir, _ := p.Dir()
			if err := mem.FS().RemoveAll(s.Identity().Pools[0].Dir); err != nil {
				t.Fatal(err)
			}
			if err := do(dir); !IsUnavailable(err) || errors.Is(err, fs.ErrNotExist) {
				t.Errorf("%s: %v", name, err)
			}
			time.Sleep(time.Minute)
			if names, _ := mem.FS().List("."); len(names) > 0 {
				t.Errorf("%s: the mount point has %q", name, names)
			}
		})
	}
}
