package check

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/replica"
)

// Goal: each property that harms a replica is named with the zfs command that corrects it, and sync=disabled is an error, also on the
// log's dataset and on a witness.
func TestZFS_Properties(t *testing.T) {
	const (
		data    = "tank/trinas /data zfs rw 0 0\n"
		both    = data + "tank/trinas/log /data/log zfs rw 0 0\n"
		goodLog = "recordsize=131072 reservation=2147483648"
	)
	for name, c := range map[string]struct {
		mounts, data, log string
		witness           bool
		want              []string
	}{
		"ext4":        {mounts: "/dev/sda / ext4 rw 0 0\n"},
		"recommended": {mounts: both, data: "recordsize=16384 compression=on", log: goodLog, want: []string{"ok|tank/trinas has", "ok|tank/trinas/log has"}},
		"defaults": {mounts: data, data: "recordsize=131072 sync=standard direct=standard", want: []string{
			"warning|recordsize=128K|zfs set recordsize=16K tank/trinas;",
			"warning|shares dataset|zfs create -o recordsize=128K -o reservation=2048M -o mountpoint=/data/log tank/trinas/log,"}},
		"all wrong": {mounts: both, data: "sync=always direct=always usedbysnapshots=1 compression=off", log: "sync=disabled reservation=0", want: []string{
			"warning|sync=always|zfs set sync=standard tank/trinas", "warning|direct=always|zfs set direct=disabled tank/trinas", "warning|snapshots|zfs destroy",
			"warning|compression=off|zfs set compression=on tank/trinas",
			"error|sync=disabled|zfs set sync=standard tank/trinas/log", "warning|log.limit|zfs set reservation=2048M tank/trinas/log"}},
		"root dataset": {mounts: "rpool/ROOT/pve-1 / zfs rw 0 0\n", data: "recordsize=131072", want: []string{"warning|root dataset|trinas prepare rpool,"}},
		"beside the root": {mounts: "tank/ROOT/pve-1 / zfs rw 0 0\n" + both, data: "used=1048576 available=5242880", log: goodLog,
			want: []string{"warning|each other's space|zfs set quota=5M reservation=5M tank/trinas", "ok|tank/trinas/log has"}},
		"witness":    {mounts: data, data: "recordsize=131072 sync=disabled", witness: true, want: []string{"error|sync=disabled|zfs set"}},
		"no program": {mounts: data, want: []string{"warning|cannot be read|as root"}},
	} {
		t.Run(name, func(t *testing.T) {
			h := fakeHost(t, map[string]string{"proc/self/mounts": c.mounts})
			h.Run = func(_ context.Context, _ string, args ...string) ([]byte, error) {
				properties := c.data
				if strings.HasSuffix(args[len(args)-1], "/log") {
					properties = c.log
				}
				if properties == "" {
					return nil, errors.New("not found")
				}
				return []byte(strings.NewReplacer("=", "\t", " ", "\n").Replace(properties)), nil
			}
			s := subject()
			s.Config.DataDir, s.Member = "/data", &replica.Membership{Witness: c.witness}
			expect(t, checkZFS(t.Context(), s, h), c.want...)
		})
	}
}

// Goal: a file system that is mounted at log/ is examined too, and the synced writes are measured there.
func TestFileSystem_LogDevice(t *testing.T) {
	s := subject()
	s.Config.DataDir = t.TempDir()
	log := filepath.Join(s.Config.DataDir, replica.LogDir)
	if err := os.Mkdir(log, 0o700); err != nil {
		t.Fatal(err)
	}
	h := fakeHost(t, map[string]string{"proc/self/mounts": "/dev/sda / ext4 rw 0 0\ntmpfs " + log + " tmpfs rw 0 0\n"})
	got := checkFileSystem(t.Context(), s, h)
	expect(t, got[len(got)-1:], "error|"+log+" is in memory|ext4")
	if got := checkDisk(t.Context(), s, h); len(got) != 1 || !strings.Contains(got[0].Text, log) {
		t.Errorf("disk: %+v", got)
	}
}

// Goal: the measured file has a name while it is written, and one that a killed check has left is removed by the next.
func TestScratchFile(t *testing.T) {
	dir := t.TempDir()
	stale, old := filepath.Join(dir, scratchPrefix+"1-1"), time.Now().Add(-time.Hour)
	if err := errors.Join(os.WriteFile(stale, nil, 0o600), os.Chtimes(stale, old, old)); err != nil {
		t.Fatal(err)
	}
	_, remove, err := scratchFile(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer remove()
	if names, _ := filepath.Glob(dir + "/.*"); len(names) != 1 || names[0] == stale {
		t.Errorf("the directory has %v", names)
	}
}
