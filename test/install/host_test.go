package install

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"trinas/test/need"
)

// proxmoxPackages returns a shell in the source tree whose dpkg and apt have their own database, with
// the relations of Proxmox's QEMU. apt only prints its plan. One repository fails, as Proxmox's does
// without a subscription, and no lists have been fetched yet.
func proxmoxPackages(t *testing.T) shell {
	dir := t.TempDir()
	entry := func(name, fields string) string {
		return "Package: " + name + "\nVersion: 1\nArchitecture: all\nMaintainer: none\nDescription: none\n" + fields + "\n\n"
	}
	const installed, available = "Status: install ok installed", "Filename: none.deb\nSize: 1"
	write(t, dir, "dpkg/status", entry("proxmox-ve", installed+"\nDepends: pve-qemu-kvm")+
		entry("pve-qemu-kvm", installed+"\nProvides: qemu-system-x86, qemu-utils\nConflicts: qemu-system-x86, qemu-utils")+
		entry("iproute2", installed)+entry("mount", installed)+entry("e2fsprogs", "Status: deinstall ok config-files"))
	write(t, dir, "debian/Packages", entry("qemu-utils", available)+entry("e2fsprogs", available)+
		entry("qemu-block-extra", available+"\nDepends: qemu-utils (= 1)"))
	write(t, dir, "etc/apt/sources.list", fmt.Sprintf("deb [trusted=yes] copy:%s/debian ./\ndeb copy:%[1]s/enterprise ./\n", dir))
	write(t, dir, "var/lib/apt/lists/partial/.keep", "")
	write(t, dir, "var/cache/apt/archives/partial/.keep", "")
	write(t, dir, "apt.conf", fmt.Sprintf(`Dir "%s"; Dir::State::status "%[1]s/dpkg/status"; APT::Get::Simulate "true";`, dir))
	return shell{t: t, dir: sourceTree(t), env: []string{"DPKG_ADMINDIR=" + dir + "/dpkg", "APT_CONFIG=" + dir + "/apt.conf"}}
}

// hiding returns the arguments of unshare for a command that finds a directory empty.
func hiding(t *testing.T, dir string, command ...string) []string {
	need.Root(t, "to hide "+dir)
	return append([]string{"--mount", "sh", "-c", `mount -t tmpfs tmpfs "$0" && exec "$@"`, dir}, command...)
}

// Goal: on a Proxmox host, the demo's packages are installed without a removal. A package that would
// displace Proxmox's QEMU is refused.
func TestDeps_RemovesNothing(t *testing.T) {
	s := proxmoxPackages(t)
	deps := hiding(t, "/usr/sbin", "packaging/deps.sh") // it writes policy-rc.d there
	demo := s.run("make", "--silent", "--eval=list: ; @echo $(DEMO_PACKAGES)", "list")
	out := s.run("unshare", append(deps, strings.Fields(demo)...)...)
	if !strings.Contains(out, "Inst e2fsprogs") || strings.Contains(out, "Inst qemu") || strings.Contains(out, "Remv") {
		t.Errorf("apt's plan for the demo:\n%s", out)
	}
	s.refused("remove is disabled", "unshare", append(deps, "qemu-block-extra")...)
}

// Goal: without a usable Go, make says in one line what to install. Targets that need no Go still work.
func TestMake_WithoutGo(t *testing.T) {
	s := shell{t: t, dir: sourceTree(t)}
	bin := t.TempDir()
	// These are the answers of Debian 12's Go.
	const old = "#!/bin/sh\n[ $1 = version ] && exec echo go version go1.19.8 linux/amd64\n" +
		"printf 'go: errors parsing go.mod:\\ngo.mod:5: unknown directive: toolchain\\n' >&2; exit 1\n"
	if err := os.WriteFile(bin+"/old", []byte(old), 0o755); err != nil {
		t.Fatal(err)
	}
	for program, cause := range map[string]string{"none": "is missing", "old": "go1.19.8 cannot build"} {
		setting := "GO=" + bin + "/" + program
		out, err := s.try("unshare", hiding(t, "/usr/local", "make", "demo", setting)...)
		if err == nil || strings.Count(out, "\n") != 1 || !strings.Contains(out, cause) || !strings.Contains(out, "install Go 1.") {
			t.Errorf("make demo with the Go %s: %v:\n%s", program, err, out)
		}
		if out := s.run("unshare", hiding(t, "/usr/local", "make", setting)...); !strings.Contains(out, "make demo") || !strings.Contains(out, cause) {
			t.Errorf("make with the Go %s:\n%s", program, out)
		}
	}
}
