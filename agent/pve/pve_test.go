package pve

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// directory is a cluster file system of the nodes.
func folder(t *testing.T, nodes ...string) Dir {
	t.Helper()
	d := t.TempDir()
	for _, n := range nodes {
		if err := os.MkdirAll(filepath.Join(d, "nodes", n), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(d, "priv"), 0o700); err != nil {
		t.Fatal(err)
	}
	return Dir(d)
}

// Goal: an invitation comes back as it was written, replaces the one before, is root's alone, and
// can be withdrawn.
func TestInvitation(t *testing.T) {
	d := folder(t, "pve2", "pve1")
	if err := os.WriteFile(filepath.Join(string(d), "nodes", "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if nodes, err := d.Nodes(); err != nil || fmt.Sprint(nodes) != "[pve1 pve2]" || !d.Present() {
		t.Errorf("nodes %v, %v", nodes, err)
	}
	if _, err := d.Invitation("pve2"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("none: %v", err)
	}
	for _, token := range []string{"old", "new"} {
		want := Invitation{Cluster: "00ff", ClusterName: "office", Node: "PVE2", Addresses: []string{"192.0.2.1:7370"}, Token: token,
			Expires: time.Unix(1800000000, 0).UTC()}
		if err := d.Invite(want); err != nil {
			t.Fatal(err)
		}
		want.Format = 1
		if got, err := d.Invitation("pve2"); err != nil || fmt.Sprint(got) != fmt.Sprint(want) {
			t.Errorf("got %+v, %v", got, err)
		}
	}
	for path, mode := range map[string]fs.FileMode{"priv/trinas": 0o700, "priv/trinas/pve2.json": 0o600} {
		if info, err := os.Stat(filepath.Join(string(d), path)); err != nil || info.Mode().Perm() != mode {
			t.Errorf("%s: %v, %v", path, info.Mode(), err)
		}
	}
	if names, err := d.Invited(); err != nil || fmt.Sprint(names) != "[pve2]" {
		t.Errorf("invited %v, %v", names, err)
	}
	for range 2 {
		if err := d.Withdraw("pve2"); err != nil {
			t.Error(err)
		}
	}
	if names, err := d.Invited(); err != nil || names != nil {
		t.Errorf("invited %v, %v", names, err)
	}
}

// Goal: no secret goes where others can read it, no name leaves the directory, and what is not an
// invitation for this node is not taken for one.
func TestInvitation_Bad(t *testing.T) {
	if Dir("").Present() || Dir(t.TempDir()).Present() {
		t.Error("present")
	}
	d := folder(t, "pve1")
	for _, name := range []string{"", "..", "../x", "a/b", "a b"} {
		if d.Invite(Invitation{Node: name}) == nil || d.Withdraw(name) == nil {
			t.Errorf("name %q was taken", name)
		}
	}
	if err := d.Invite(Invitation{Node: "pve1"}); err != nil {
		t.Fatal(err)
	}
	raw, err := os.ReadFile(filepath.Join(string(d), ours, "pve1.json"))
	if err != nil {
		t.Fatal(err)
	}
	for what, text := range map[string]string{"another node's": string(raw), "cut": "{", "another version's": `{"format":2,"node":"pve9"}`} {
		if err := os.WriteFile(filepath.Join(string(d), ours, "pve9.json"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if _, err := d.Invitation("pve9"); err == nil || errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "pve9.json") {
			t.Errorf("%s: %v", what, err)
		}
	}
	if err := os.Chmod(filepath.Join(string(d), "priv"), 0o750); err != nil {
		t.Fatal(err)
	}
	if err := d.Invite(Invitation{Node: "pve2"}); err == nil || !strings.Contains(err.Error(), "0750") {
		t.Errorf("a folder that others may read: %v", err)
	}
	if _, err := d.Invitation("pve2"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("it was written all the same: %v", err)
	}
}

// Goal: it is known of each node how far its evacuation is; a note of the first release, an empty file, is one that HA was asked for.
func TestEvacuations(t *testing.T) {
	d := folder(t, "pve1", "PVE2")
	if got, err := d.Evacuations(); err != nil || len(got) != 0 {
		t.Errorf("none yet: %v, %v", got, err)
	}
	for _, step := range []struct {
		node string
		to   Evacuation
		want string
	}{
		{"pve1", EvacuationAsked, "map[pve1:1]"},
		{"PVE2", Evacuated, "map[pve1:1 pve2:2]"},
		{"pve1", Evacuated, "map[pve1:2 pve2:2]"},
		{"pve2", NotEvacuated, "map[pve1:2]"},
		{"pve2", NotEvacuated, "map[pve1:2]"},
	} {
		if err := d.SetEvacuation(step.node, step.to); err != nil {
			t.Fatal(err)
		}
		if got, err := d.Evacuations(); err != nil || fmt.Sprint(got) != step.want {
			t.Errorf("%v: %v, %v", step, got, err)
		}
	}
	write(t, d, map[string]string{"priv/trinas/pve3.evacuated": "", "priv/trinas/a b.evacuated": "", "priv/trinas/pve4.json": ""})
	if got, err := d.Evacuations(); err != nil || fmt.Sprint(got) != "map[pve1:2 pve3:1]" {
		t.Errorf("other files: %v, %v", got, err)
	}
	if err := d.SetEvacuation("../x", Evacuated); err == nil {
		t.Error("a name that is none was taken")
	}
}

// Goal: a link in the cluster file system leads to no file outside of it.
func TestDir_LinkOutside(t *testing.T) {
	d := folder(t, "pve1")
	outside := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(outside, []byte("dir: stolen\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(outside, filepath.Join(string(d), "storage.cfg")); err != nil {
		t.Fatal(err)
	}
	if storages, err := d.Storages(); err != nil || len(storages) != 0 {
		t.Errorf("storages %v, %v", storages, err)
	}
	if err := d.files().write("storage.cfg", []byte("x")); err == nil {
		if raw, err := os.ReadFile(outside); err != nil || string(raw) != "dir: stolen\n" {
			t.Errorf("the file outside has %q, %v", raw, err)
		}
	}
}

// All agents keep each other's notes up to date, so they write the same file at the same time.
func TestSetEvacuation_Concurrently(t *testing.T) {
	d := folder(t, "pve1")
	var agents sync.WaitGroup
	for range 4 {
		agents.Go(func() {
			for range 50 {
				if err := d.SetEvacuation("pve1", Evacuated); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	agents.Wait()
	if names, err := d.files().list(ours); err != nil || len(names) != 1 {
		t.Errorf("the files are %q (%v)", names, err)
	}
}
