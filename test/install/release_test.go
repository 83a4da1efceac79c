package install

import (
	"debug/elf"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"trinas/test/need"
)

// Goal: apt verifies and downloads both packages of make release from a plain web server, with the
// named key and with a throw-away key, and refuses a repository that another key has signed.
func TestRelease(t *testing.T) {
	need.Target(t, "release-test", "RELEASE_TEST")
	s, version := clone(t)
	s.env = append(s.env, "GNUPGHOME="+newKeyring(t, "other@trinas.invalid", "release@trinas.invalid"))
	release := filepath.Join(s.dir, "build/release")
	server := httptest.NewServer(http.StripPrefix("/trinas", http.FileServer(http.Dir(release))))
	defer server.Close()
	url := "RELEASE_URL=" + server.URL + "/trinas/"

	s.refused("exactly one secret key", "make", "release", "SIGN_KEY=nobody")
	s.refused("exactly one secret key", "make", "release", "SIGN_KEY=trinas.invalid")
	s.refused("is not a URL", "make", "release", "RELEASE_URL=example.org")
	s.run("make", "release", "SIGN_KEY=release@trinas.invalid", url)
	if keys := s.run("gpg", "--show-keys", release+"/apt/trinas.gpg"); !strings.Contains(keys, "release@") || strings.Contains(keys, "other@") {
		t.Errorf("the published keys:\n%s", keys)
	}
	s.run("gpgv", "--keyring", release+"/apt/trinas.gpg", release+"/SHA256SUMS.asc", release+"/SHA256SUMS")
	signed := newApt(t, release)
	download(signed, release, version)

	// The second release reuses the packages of the first.
	write(t, s.dir, "packaging/deb.sh", "#!/bin/sh\n")
	if out := s.run("make", "release", url); !strings.Contains(out, "throw-away key") {
		t.Errorf("without a key: %s", out)
	}
	download(newApt(t, release), release, version)
	if err := os.RemoveAll(signed.dir + "/var/lib/apt/lists"); err != nil {
		t.Fatal(err)
	}
	signed.refused("is not signed", "apt-get", "update")

	write(t, s.dir, "packaging/deb.sh", "#!/bin/sh\necho broken; exit 1\n")
	s.refused("broken", "make", "release", url)
	download(newApt(t, release), release, version) // the previous release is still there
}

// newKeyring returns a GNUPGHOME with a secret key for each address.
func newKeyring(t *testing.T, addresses ...string) string {
	s := shell{t: t, dir: t.TempDir()}
	t.Cleanup(func() { _ = exec.Command("gpgconf", "--homedir", s.dir, "--kill", "all").Run() }) // none may be running
	for _, address := range addresses {
		s.run("gpg", "--homedir", s.dir, "--batch", "--pinentry-mode", "loopback", "--passphrase", "",
			"--quick-generate-key", address, "ed25519", "sign", "never")
	}
	return s.dir
}

// newApt returns a shell in which apt has its own directories, and only the release as a source.
func newApt(t *testing.T, release string) shell {
	dir := t.TempDir()
	write(t, dir, "etc/apt/sources.list.d/trinas.sources", read(t, release, "apt/trinas.sources"))
	write(t, dir, "var/lib/dpkg/status", "")
	write(t, dir, "apt.conf", fmt.Sprintf(`Dir "%s/";
Dir::State::status "%[1]s/var/lib/dpkg/status";
APT::Architectures { "amd64"; "arm64"; };
APT::Sandbox::User "root";
APT::Update::Error-Mode "any";
Acquire::http::Proxy "DIRECT";
`, dir))
	s := shell{t: t, dir: dir, env: []string{"APT_CONFIG=" + dir + "/apt.conf"}}
	s.run("mkdir", "-p", "etc/apt/apt.conf.d", "etc/apt/preferences.d", "var/lib/apt/lists/partial", "var/cache/apt/archives/partial")
	return s
}

// download has apt fetch both packages, and checks their checksums and their programs.
func download(apt shell, release, version string) {
	t := apt.t
	apt.run("apt-get", "update")
	apt.run("apt-get", "download", "trinas:amd64", "trinas:arm64")
	if out := apt.run("sha256sum", "--check", "--strict", release+"/SHA256SUMS"); strings.Count(out, ": OK") != 2 {
		t.Errorf("sha256sum: %s", out)
	}
	for arch, machine := range map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64} {
		apt.run("dpkg-deb", "--extract", fmt.Sprintf("trinas_%s_%s.deb", version, arch), arch)
		trinas := filepath.Join(apt.dir, arch, "usr/bin/trinas")
		program, err := elf.Open(trinas)
		if err != nil {
			t.Fatal(err)
		}
		program.Close()
		if program.Machine != machine {
			t.Errorf("the program for %s is for %s", arch, program.Machine)
		}
		if arch == runtime.GOARCH && !strings.HasPrefix(apt.run(trinas, "--version"), "trinas "+version+" ") {
			t.Errorf("the program for %s does not have the version %s", arch, version)
		}
	}
}
