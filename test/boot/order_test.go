package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"trinas/test/need"
)

// Goal: a node of Proxmox boots and shuts down with all that it has: systemd finds no cycle in the order of its units, ours and mounts of
// volumes; it would drop one of them. Method: systemd itself puts the start of all of them in order (systemd-analyze verify), with
// Debian's own units, so that no graph of ours has to know what systemd adds by itself. A stop is the same order backwards, and what
// stops always goes before what starts (systemd, job_compare): a shutdown has no cycle that this start has not.
func TestOrder(t *testing.T) {
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		need.Missing(t, "systemd-analyze is not installed")
	}
	if out := analyze(t, "trinas", ""); strings.Contains(out, "ordering cycle") {
		t.Error(out)
	}
	if out := analyze(t, "trinas", "After=pve-cluster.service"); !strings.Contains(out, "ordering cycle") {
		t.Errorf("an agent that waits for /etc/pve is a cycle, and was not found: %s", out)
	}
	// A unit is ordered after another exactly if the opposite order is a cycle.
	for addition, isCycle := range map[string]bool{"Before=pve-guests.service": true, "After=multi-user.target": false} {
		if out := analyze(t, "trinas-announce", addition); strings.Contains(out, "ordering cycle") != isCycle {
			t.Errorf("the announcement must stop before the guests, and not delay the boot; with %s: %s", addition, out)
		}
	}
}

// analyze returns what systemd says of starting everything at once. addition is a line for the named service.
func analyze(t *testing.T, service, addition string) string {
	t.Helper()
	dir := t.TempDir()
	for _, from := range []string{"proxmox/units", "../../systemd"} {
		if err := os.CopyFS(dir, os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
	}
	files := map[string]string{
		// A line of /etc/fstab, as systemd's generator has it, and the storage plugin's mount.
		"mnt-vms.mount":     "[Unit]\nBefore=remote-fs.target\n[Mount]\nWhat=127.0.0.1:/vms\nWhere=/mnt/vms\nType=nfs\n",
		"mnt-pve-vms.mount": "[Unit]\nAfter=trinas.service\n[Mount]\nWhat=127.0.0.1:/vms\nWhere=/mnt/pve/vms\nType=nfs\n",
		"multi-user.target": "[Unit]\nWants=trinas.service\n",
		"all.target":        "[Unit]\nWants=multi-user.target mnt-vms.mount mnt-pve-vms.mount",
	}
	units, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range units {
		if slices.Contains([]string{".service", ".socket", ".target"}, filepath.Ext(u.Name())) {
			files["all.target"] += " " + u.Name()
		}
	}
	if err := os.Mkdir(filepath.Join(dir, service+".service.d"), 0o755); err != nil {
		t.Fatal(err)
	}
	files[service+".service.d/addition.conf"] = "[Unit]\n" + addition + "\n"
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	cmd := exec.Command("systemd-analyze", "verify", "--man=no", "all.target", "trinas.service")
	cmd.Env = append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":/lib/systemd/system")
	out, _ := cmd.CombinedOutput() // it fails, since the agent is not installed here
	if !strings.Contains(string(out), "/usr/bin/trinas is not executable") {
		t.Fatalf("systemd has not looked at the units: %s", out)
	}
	return string(out)
}
