package clitest

import (
	"context"
	"log/slog"
	"path"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/daemon"
	"trinas/nfsgw/nfs3"
)

// RunAgent runs a real daemon, after adjust has changed its options.
func RunAgent(adjust ...func(*daemon.Options)) agenttest.RunFunc {
	return func(ctx context.Context, c config.Config) error {
		o := daemon.Options{Config: c, Version: Version, Log: slog.New(slog.DiscardHandler)}
		for _, change := range adjust {
			change(&o)
		}
		return daemon.Run(ctx, o)
	}
}

func StartAgent(t *testing.T, c config.Config) (client *control.Client, stop func() error) {
	t.Helper()
	return agenttest.Start(t, c, RunAgent())
}

// WriteFiles creates files in the volume vm, with their directories. Each has its data at its end.
func WriteFiles(t *testing.T, a agenttest.Agent, files map[string]SparseFile) {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	nfs, err := nfs3.Dial(t.Context(), a.Config.NFS.Listen[0], "test", false)
	check(err)
	defer nfs.Close()
	for name, f := range files {
		dir, err := nfs.Mnt(t.Context(), "/vm")
		check(err)
		at := "/vm"
		for part := range strings.SplitSeq(path.Dir(name), "/") {
			_, _ = nfs.MkDir(t.Context(), dir, part, 0o755) // it may exist
			at += "/" + part
			dir, err = nfs.Mnt(t.Context(), at)
			check(err)
		}
		file, err := nfs.Create(t.Context(), dir, path.Base(name), 0o644)
		check(err)
		_, _, err = nfs.Write(t.Context(), file, f.Size-uint64(len(f.Data)), f.Data, nfs3.FileSync)
		check(err)
	}
}

// SparseFile is a hole, and then Data up to its Size.
type SparseFile struct {
	Size uint64
	Data []byte
}

// Dense returns a file without a hole.
func Dense(data []byte) SparseFile { return SparseFile{uint64(len(data)), data} }

// PoolSubdir returns the only entry of a pool's directory.
func PoolSubdir(t *testing.T, dir string) string {
	t.Helper()
	found, _ := filepath.Glob(dir + "/*")
	if len(found) != 1 {
		t.Fatalf("%s has %q", dir, found)
	}
	return found[0]
}
