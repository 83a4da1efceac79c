package install

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A build between releases carries its commit, and apt sorts it between those releases.
func TestVersion(t *testing.T) {
	script, err := filepath.Abs("../../packaging/version.sh")
	if err != nil {
		t.Fatal(err)
	}
	s := shell{t: t, dir: t.TempDir(), env: []string{"GIT_CONFIG_GLOBAL=/dev/null", "TZ=Asia/Tokyo"}}
	version := func(entry string) string {
		write(t, s.dir, "debian/changelog", "trinas "+entry+"; urgency=medium\n")
		return strings.TrimSpace(s.run(script))
	}
	commit := func(at string) (hash string) {
		s.env = append(s.env, "GIT_COMMITTER_DATE="+at)
		s.run("git", "-c", "user.name=test", "-c", "user.email=test@trinas.invalid", "commit", "--quiet", "--allow-empty", "--message", "test")
		return s.run("git", "rev-parse", "HEAD")[:7]
	}

	got, want := []string{version("(0.9.0) unstable"), version("(0.10.0) UNRELEASED")}, []string{"0.9.0", "0.10.0~dev"}
	s.run("git", "init", "--quiet")
	want = append(want, "0.10.0~git20261229.090500."+commit("2026-12-29T10:05:00+01:00"))
	got = append(got, version("(0.10.0) UNRELEASED"))
	want = append(want, "0.10.0~git20261229.100000."+commit("2026-12-29T10:00:00Z"), "0.10.0")
	got = append(got, version("(0.10.0) UNRELEASED"), version("(0.10.0) unstable"))
	if !slices.Equal(got, want) {
		t.Fatalf("the versions are %q, want %q", got, want)
	}
	for i := range got[1:] {
		s.run("dpkg", "--compare-versions", got[i], "lt", got[i+1])
	}
}
