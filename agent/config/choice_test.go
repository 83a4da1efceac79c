package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: a choice replaces data_dir until the admin changes that key, and a damaged one is refused
// instead of sending the agent to the wrong directory.
func TestChoice(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trinas.toml")
	write := func(file, text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	uses := func(want string) {
		t.Helper()
		if c, err := Load(path, true); err != nil || c.DataDir != want {
			t.Errorf("data_dir %q, want %q: %v", c.DataDir, want, err)
		}
	}
	choice, err := LoadChoice(path)
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"/srv/it's \"odd\"\\", "/srv/trinas"} {
		choice.DataDir = dir
		if err := choice.Save(); err != nil {
			t.Fatal(err)
		}
		uses(dir)
	}
	saved, err := os.ReadFile(choice.File)
	if err != nil || !strings.Contains(string(saved), "\ndata_dir = '/srv/trinas'\n") {
		t.Errorf("debian/trinas.postrm cannot read %q: %v", saved, err)
	}
	write(choice.File, "\ufeff"+strings.ReplaceAll(string(saved), "\n", "\r\n"))
	write(path, string(Example()))
	uses("/srv/trinas")
	write(path, `data_dir = "/tank"`)
	uses("/tank")
	write(choice.File, "")
	if _, err := Load(path, true); err == nil || !strings.Contains(err.Error(), "trinas.auto.toml is damaged") {
		t.Errorf("an empty file: %v", err)
	}
}

func TestChoice_FormerPlace(t *testing.T) {
	file, former := filepath.Join(t.TempDir(), "new"), filepath.Join(t.TempDir(), "old")
	for _, step := range []struct{ save, want string }{{former, "/srv/old"}, {file, "/srv/new"}} {
		if err := (Choice{File: step.save, DataDir: step.want, InsteadOf: "/default"}).Save(); err != nil {
			t.Fatal(err)
		}
		if c, err := readChoiceIn(file, former, Path, "/default"); err != nil || c.DataDir != step.want || c.File != file {
			t.Errorf("the choice is %+v, want %s: %v", c, step.want, err)
		}
	}
}
