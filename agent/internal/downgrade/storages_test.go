package downgrade

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"trinas/agent/pve"
)

// Goal: the option and the IDs each prevent a downgrade, and the advised command changes exactly those IDs.
func TestDowngrade_BlockNames(t *testing.T) {
	dir := pve.Dir(t.TempDir())
	write := func(name, text string) {
		file := filepath.Join(string(dir), name)
		_ = os.MkdirAll(filepath.Dir(file), 0o755)
		if err := os.WriteFile(file, []byte(text), 0o640); err != nil {
			t.Fatal(err)
		}
	}
	const stays = "scsi2: lvms:vm-100-disk-0\nscsi3: vms:7/base-7-disk-0.raw/100/vm-100-disk-2.qcow2\n"
	write("storage.cfg", "trinas: vms\n\ttrinas-mode block\n\nlvmthin: lvms\n")
	write("nodes/n1/qemu-server/100.conf", stays+"scsi0: vms:base-7-disk-0/vm-100-disk-0,size=1G\nscsi1: file=vms:vm-9999-a.b\n")
	write("nodes/n2/qemu-server/101.conf", "[old]\nvmstate: vms:vm-101-state-old\n")
	if found := storageObstacles(dir, "0.6.0"); len(found) != 2 || !strings.Contains(found[0], "trinas-mode block") {
		t.Fatalf("obstacles: %q", found)
	}
	write("storage.cfg", "trinas: vms\n\nlvmthin: lvms\n")
	_, command, _ := strings.Cut(strings.Join(storageObstacles(dir, "0.5.0"), ""), "run: ")
	if out, err := exec.CommandContext(t.Context(), "sh", "-c", command).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	configs, _ := dir.GuestConfigs(0)
	want := stays + "scsi0: vms:7/base-7-disk-0.raw/100/vm-100-disk-0.raw,size=1G\nscsi1: file=vms:9999/vm-9999-a.b.raw\n"
	if found := storageObstacles(dir, "0.6.0"); found != nil || string(configs[100].Text) != want {
		t.Errorf("after %s: %q\n%s", command, found, configs[100].Text)
	}
}
