package config

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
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

// Goal: an endless file is refused at the limit, and a file below it is judged whatever it holds.
func TestLoadFile_Limit(t *testing.T) {
	if _, err := LoadFile("/dev/zero", false); err == nil || !strings.Contains(err.Error(), "larger than 256 KiB") {
		t.Errorf("an endless file: %v", err)
	}
	values := map[string]any{}
	for i := range 20_000 {
		values[fmt.Sprint("key", i)] = int64(1)
	}
	if bad := checkTable(reflect.TypeFor[Config](), values, ""); len(bad) != maxBadKeys {
		t.Errorf("%d keys were examined", len(bad))
	}
}
