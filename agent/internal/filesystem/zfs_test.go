package filesystem

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

func put(t *testing.T, path, text string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o644)); err != nil {
		t.Fatal(err)
	}
}

// Goal: sync=disabled is found on the data directory's dataset and on the log's, without the zfs program where the kernel counts syncs.
// Method: statistics in ZFS's format, in which only the datasets that honour a sync count it. make zfs-test does the same on real ZFS.
func TestSyncDisabled(t *testing.T) {
	for name, c := range map[string]struct {
		disabled, state, want string
		counts, program       bool
	}{
		"standard":             {counts: true},
		"data":                 {disabled: "tank/my data", counts: true, want: "tank/my data"},
		"log":                  {disabled: "tank/my data/log", counts: true, want: "tank/my data/log"},
		"suspended pool":       {disabled: "tank/my data", counts: true, state: "SUSPENDED"},
		"old ZFS":              {disabled: "tank/my data/log", program: true, want: "tank/my data/log"},
		"old ZFS, standard":    {program: true},
		"old ZFS, no /dev/zfs": {disabled: "tank/my data"},
	} {
		t.Run(name, func(t *testing.T) {
			root, dir := t.TempDir(), t.TempDir()
			put(t, dir+"/log/segment", "")
			put(t, root+"/proc/self/mounts", fmt.Sprintf("/dev/sda / ext4 rw 0 0\ntank/my\\040data %s zfs rw 0 0\ntank/my\\040data/log %[1]s/log zfs rw 0 0\n", dir))
			put(t, root+"/proc/spl/kstat/zfs/tank/state", c.state+"\n")
			datasets := map[string]string{dir: "tank/my data", dir + "/log": "tank/my data/log"}
			count := func(dir string, n int) {
				text := "name type data\ndataset_name  7  " + datasets[dir] + "\n"
				if c.counts {
					text += fmt.Sprintf("zil_commit_count  4  %d\n", n)
				}
				put(t, fmt.Sprintf("%s/proc/spl/kstat/zfs/tank/objset-0x%x", root, len(dir)), text)
			}
			for dir := range datasets {
				count(dir, 1)
			}
			h := Machine{Root: root}
			h.onSync = func(dir string) {
				if datasets[dir] != c.disabled {
					count(dir, 2)
				}
			}
			h.Run = func(_ context.Context, _ string, args ...string) ([]byte, error) {
				switch {
				case !c.program:
					return nil, errors.New("no /dev/zfs")
				case args[len(args)-1] == c.disabled:
					return []byte("type\tfilesystem\nsync\tdisabled\n"), nil
				}
				return []byte("type\tfilesystem\nsync\tstandard\n"), nil
			}
			if got := h.unsyncedDataset(t.Context(), dir); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestSyncDisabled_OtherFileSystem(t *testing.T) {
	if dataset, disabled := SyncDisabled("/proc/self"); disabled {
		t.Errorf("/proc is said to be on %s", dataset)
	}
}
