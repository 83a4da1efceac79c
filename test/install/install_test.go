package install

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"trinas/test/need"
)

// Goal: make install with a PREFIX gives a trinas that knows its version and runs a volume, and
// units that systemd accepts. The clone stays clean, and make uninstall removes every file.
func TestInstall_Prefix(t *testing.T) {
	need.LongRun(t) // builds trinas
	s, version := clone(t)
	prefix := t.TempDir()
	s.run("make", "install", "PREFIX="+prefix+"/")
	if changed := s.run("git", "status", "--porcelain", "--ignored"); changed != "" {
		t.Errorf("the clone has changed:\n%s", changed)
	}
	trinas := prefix + "/bin/trinas"
	if out := s.run(trinas, "--version"); !strings.HasPrefix(out, "trinas "+version+" ") {
		t.Errorf("--version: %s", out)
	}
	contains(t, prefix, map[string]string{
		"lib/systemd/system/trinas.service":        "ExecStart=" + trinas + " agent",
		"lib/systemd/system/trinas-pve.service":    "ConditionPathExists=/usr/bin/pmxcfs",
		"libexec/trinas/unmount":                   "PATH=$PATH:" + prefix + "/bin\n",
		"share/perl5/Trinas/TPM.pm":                prefix + "/libexec/trinas/tpm",
		"share/perl5/Trinas/Trim.pm":               prefix + "/libexec/trinas/pct",
		"share/man/man1/trinas-volume-create.1":    "trinas " + version,
		"share/man/man5/trinas.toml.5":             "data_dir",
		"share/bash-completion/completions/trinas": "__start_trinas",
		"share/zsh/site-functions/_trinas":         "#compdef trinas",
		"share/doc/trinas/docs/installation.md":    "make install",
	})
	units, _ := filepath.Glob(prefix + "/lib/systemd/system/*") // the pattern is valid
	if out := s.run("systemd-analyze", append([]string{"verify", "--man=no"}, units...)...); strings.Contains(out, "trinas") {
		t.Errorf("systemd-analyze: %s", out)
	}
	s.run("perl", "-c", "-Iplugin/t/standin", "-I"+prefix+"/share/perl5", prefix+"/share/perl5/PVE/Storage/Custom/TrinasPlugin.pm")
	runVolume(s, trinas)

	s.run("make", "uninstall", "PREFIX="+prefix)
	if left := filesBelow(t, prefix); len(left) > 0 {
		t.Errorf("left after make uninstall: %q", left)
	}
	s.refused("nothing is installed", "make", "uninstall", "PREFIX="+prefix)
}

// runVolume starts an agent in a temporary directory, and creates a cluster and a volume.
func runVolume(s shell, trinas string) {
	dir := s.t.TempDir()
	write(s.t, dir, "trinas.toml", fmt.Sprintf(`data_dir = %q
nbd.socket = ""
node.name = "n1"
peer.listen = %q
nfs.listen = %q
nfs.portmap = "off"
log.segment = "16M"
pve.dir = ""
web.listen = ""
`, s.t.TempDir(), freeAddress(s.t), freeAddress(s.t)))
	socket := "--socket=" + dir + "/c.sock"
	agent := exec.Command(trinas, "agent", socket, "--config", dir+"/trinas.toml")
	agent.Stderr = s.t.Output()
	if err := agent.Start(); err != nil {
		s.t.Fatal(err)
	}
	defer func() {
		_ = agent.Process.Kill() // it may have ended
		_ = agent.Wait()
	}()
	await := func(want string) {
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
			if out, _ := s.try(trinas, "status", socket); strings.Contains(out, want) {
				return
			} else if time.Now().After(deadline) {
				s.t.Fatalf("the status lacks %q: %s", want, out)
			}
		}
	}
	await("trinas init")
	s.run(trinas, "init", socket)
	await("No volumes")
	s.run(trinas, "volume", "create", "vms", socket)
	await("UpToDate")
}

func freeAddress(t *testing.T) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// Goal: from a tree without .git, DESTDIR gets the system's layout and appears in no file. An
// upgrade keeps the configuration and drops obsolete files. Bad settings install nothing.
func TestInstall_Destdir(t *testing.T) {
	need.LongRun(t) // builds trinas
	s, version := clone(t)
	if err := os.RemoveAll(s.dir + "/.git"); err != nil {
		t.Fatal(err)
	}
	if release, _, between := strings.Cut(version, "~"); between { // the commit is unknown now
		version = release + "~dev"
	}
	root := filepath.Join(t.TempDir(), "staging area")
	destdir := "DESTDIR=" + root
	write(t, root, "var/lib/dpkg/status", "Package: trinas\nStatus: install ok installed\nVersion: 1\nArchitecture: all\n")
	s.refused("apt remove trinas", "make", "install", destdir)
	s.refused("absolute path", "make", "install", destdir, "PREFIX=relative")
	s.refused("systemd unit", "make", "install", destdir, "PREFIX=/opt/a b")
	s.refused("cannot write in", "make", "install", destdir, "PREFIX=/var/lib/dpkg/status")
	if err := os.Remove(root + "/var/lib/dpkg/status"); err != nil || len(filesBelow(t, root)) > 0 {
		t.Fatalf("refused installations have left %q, %v", filesBelow(t, root), err)
	}

	const config, obsolete = "/etc/trinas/trinas.toml", "/usr/local/share/man/man1/trinas-old.1"
	write(t, root, obsolete, "")
	write(t, root, "usr/local/share/trinas/installed-files", obsolete+"\n")
	s.run("make", "install", destdir)
	if out := s.run(root+"/usr/local/bin/trinas", "--version"); !strings.HasPrefix(out, "trinas "+version+" ") {
		t.Errorf("--version: %s", out)
	}
	contains(t, root, map[string]string{
		"usr/local/lib/systemd/system/trinas.service":        "ExecStart=/usr/local/bin/trinas agent",
		"usr/share/perl5/PVE/Storage/Custom/TrinasPlugin.pm": "package PVE::Storage::Custom::TrinasPlugin",
		config: "data_dir",
	})
	for _, file := range filesBelow(t, root) {
		if file == obsolete || strings.Contains(read(t, root, file), root) {
			t.Errorf("%s is obsolete, or names DESTDIR", file)
		}
	}

	write(t, root, config, "# mine\n")
	s.run("make", "install", destdir)
	s.run("make", "uninstall", destdir)
	if left := filesBelow(t, root); !slices.Equal(left, []string{config}) || read(t, root, config) != "# mine\n" {
		t.Errorf("left after an upgrade and make uninstall: %q, with %q", left, read(t, root, config))
	}
}
