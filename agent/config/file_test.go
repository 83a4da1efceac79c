package config

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Goal: only a file that is really missing gives the defaults. A link is read, or refused with its target.
func TestLoad_Links(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	err := errors.Join(os.WriteFile(at("real.toml"), []byte(`log_level = "debug"`), 0o600), os.Symlink("real.toml", at("good.toml")),
		os.Symlink("hidden/trinas.toml", at("broken.toml")), os.Symlink("hidden", at("etc")), os.Symlink(".", at("here")))
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"good.toml": "debug", "none.toml": "info", "none/trinas.toml": "info", "here/none.toml": "info"} {
		if c, err := Load(at(name), true); err != nil || c.LogLevel != want {
			t.Errorf("%s: %q, %v", name, c.LogLevel, err)
		}
	}
	for name, link := range map[string]string{"broken.toml": "broken.toml", "etc/trinas.toml": "etc"} {
		if _, err := Load(at(name), true); err == nil || !strings.Contains(err.Error(), at(link)+" is a link to hidden") {
			t.Errorf("%s: %v", name, err)
		}
	}
}
