package config

import (
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"trinas/test/need"
)

func TestCheckForRelease(t *testing.T) {
	for _, tc := range []struct{ release, file, want string }{
		{"0.4.0", string(Example()), ""},
		{"0.3.0", string(Example()), ""},
		{"0.4.0", "state_dir = \"/var/lib/s\"\nlog_level = \"warn\"\n[log]\nlimit = \"8G\"\n", ""},
		{"0.4.0", "[pve]\n\ntest_vmid = 0\n", ":3: release 0.4.0 does not know pve.test_vmid: remove the line"},
		{"0.4.0", "PVE = { Test_VMID = 0 }\n", ":1: release 0.4.0 does not know PVE.Test_VMID"},
		{"0.4.0", "log_level = \"INFO\"\n", `:1: release 0.4.0 does not accept log_level = "INFO": write "info"`},
		{"0.3.0", "log_level = \"Warning\"\n", `write "warn"`},
		{"0.3.0", "state_dir = \"/var/lib/s\"\n", ":1: release 0.3.0 does not know state_dir"},
		{"0.2.0", "[alert]\n", "does not know the section [alert]"},
		{"0.2.0", "[log]\nlimit = \"auto\"\n", "KiB, MiB"},
		{"0.2.0", "[verify]\ninterval = \"7d\"\n", `"168h"`},
		{"0.2.0", "[nfs]\nlisten = [\":2049\"]\n", `":2049"`},
		{"0.1.0", "[log]\nlimit = \"8 GiB\"\n[verify]\ninterval = \"168h\"\n[web]\nlisten = \"\"\n", ""},
	} {
		path := filepath.Join(t.TempDir(), "trinas.toml")
		if err := os.WriteFile(path, []byte(tc.file), 0o644); err != nil {
			t.Fatal(err)
		}
		got, err := CheckForRelease(path, false, tc.release)
		if err != nil || len(got) != min(len(tc.want), 1) || !strings.Contains(strings.Join(got, ""), tc.want) {
			t.Errorf("%s, %.80q: %q, %v; want %q", tc.release, tc.file, got, err, tc.want)
		}
	}
}

// Goal: a new key cannot be forgotten in olderReleases. Method: the file that each release has shipped
// has all of its keys, since 0.5.0 as comments.
func TestOlderReleases_KnowTheOtherKeys(t *testing.T) {
	commits := map[string]string{"0.7.0": "72afb301", "0.6.0": "6617545f", "0.5.0": "61f7647d", "0.4.0": "53e7152a", "0.3.0": "7c4ed1d", "0.2.0": "daec1dc", "0.1.0": "3a326a4"}
	keys := knownKeys(reflect.TypeFor[Config](), "")
	for _, r := range olderReleases {
		shipped, err := exec.Command("git", "show", commits[r.name]+":agent/config/trinas.toml").Output()
		if err != nil {
			need.Missing(t, "the commit of release "+r.name+": "+err.Error())
		}
		keys = slices.DeleteFunc(keys, func(key string) bool {
			section, _, _ := strings.Cut(key, ".")
			return slices.Contains(r.unknownKeys, key) || slices.Contains(r.unknownKeys, section)
		})
		lines := splitLines(regexp.MustCompile(`(?m)^#(\w)`).ReplaceAll(shipped, []byte("$1")))
		for _, key := range keys {
			if !slices.ContainsFunc(lines, func(l line) bool { return l.key == key }) {
				t.Errorf("release %s does not know %s: add it to olderReleases", r.name, key)
			}
		}
	}
}
