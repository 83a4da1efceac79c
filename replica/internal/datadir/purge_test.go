package datadir

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: purging the package leaves nothing of a node without replicas, its keys least of all, and everything of one with replicas.
func TestPurge(t *testing.T) {
	purge := func(replicas bool) (left []os.DirEntry, said string) {
		root := t.TempDir()
		dir := filepath.Join(root, "var/lib/trinas")
		for _, name := range append(Entries(), UnfinishedFile) {
			if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil { // a directory does for a file
				t.Fatal(err)
			}
		}
		if replicas {
			if err := os.Mkdir(filepath.Join(dir, VolumesDir, "0000000000000007"), 0o700); err != nil {
				t.Fatal(err)
			}
		}
		cmd := exec.Command("sh", postrm(t), "purge")
		cmd.Env = append(os.Environ(), "DPKG_ROOT="+root)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if left, err = os.ReadDir(dir); err != nil && !os.IsNotExist(err) { // an empty one is removed
			t.Fatal(err)
		}
		return left, string(out)
	}
	if left, said := purge(false); len(left) != 0 || said != "" {
		t.Errorf("%v is left; it says %q", left, said)
	}
	if left, said := purge(true); len(left) != len(Entries())+1 || !strings.Contains(said, "trinas node remove") {
		t.Errorf("%v is left of a node with replicas; it says %q", left, said)
	}
}

// Goal: a purge also finds a node in the directory that --data-dir has chosen, and removes the record of that choice.
func TestPurge_ChosenDirectory(t *testing.T) {
	root := t.TempDir()
	Identity, choice := filepath.Join(root, "srv/my disk", IdentityFile), filepath.Join(root, "etc/trinas/trinas.auto.toml")
	for _, file := range []string{Identity, choice} {
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte("data_dir = '/srv/my disk'\ninstead_of = '/var/lib/trinas'\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("sh", postrm(t), "purge")
	cmd.Env = append(os.Environ(), "DPKG_ROOT="+root)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, file := range []string{Identity, choice} {
		if _, err := os.Stat(file); err == nil {
			t.Errorf("%s is left", file)
		}
	}
}

// postrm returns the script's path. The Stat makes go test repeat the tests when the script changes.
func postrm(t *testing.T) string {
	const path = "../../../debian/trinas.postrm"
	if _, err := os.Stat(path); err != nil {
		t.Fatal(err)
	}
	return path
}
