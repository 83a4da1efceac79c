package protectcmd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
	"trinas/test/need"
)

// Goal: a point and a far copy can be exported and tested. Method: real agents, and a script in place of qm.
func TestPoints_ExportAndTest(t *testing.T) {
	need.LongRun(t)
	office, far := clitest.NewSite(t, "fast"), clitest.NewSite(t, "dr")
	runDir := " --run-dir " + t.TempDir()
	disk := agenttest.ImagePath(100, 0)
	office.Says("volume create vm", "is created")
	clitest.WriteFiles(t, office.Agent, map[string]clitest.SparseFile{disk: clitest.Dense([]byte("first")), agenttest.ImagePath(200, 0): clitest.Dense([]byte("ct"))})
	office.File("nodes/n1/qemu-server/100.conf", "agent: 1\nhookscript: local:snippets/a\nhostpci0: 01:00\nmemory: 16\nnet0: bridge=vmbr0\nonboot: 1\nscsi0: fast:100/vm-100-disk-0.raw\n")
	const container, idMap = "memory: 16\nrootfs: fast:200/vm-200-disk-0.raw\nunprivileged: 1\n", "lxc.idmap: u 0 200000 65536\n"
	office.File("nodes/n1/lxc/200.conf", container+idMap+"lxc.cap.drop:\n")
	office.Says("protect vm --keep daily=3", "keep daily=3")
	office.ComesToSay("points 200", "point=")
	office.ComesToSay("points 100", "point=")
	_, add, _ := strings.Cut(office.Says("mirror offer vm --guest 100", "at the other site"), "  trinas ")
	far.Says(add+" --name office --every 1h", "Mirror office")
	far.ComesToSay("points office/100", "copy=")

	clitest.WriteFiles(t, office.Agent, map[string]clitest.SparseFile{disk: clitest.Dense([]byte("later"))})
	office.Says("image export vm "+disk+" - --at 0s", "first")
	office.Says("image export vm "+disk+" - --at 2d", "error: guest 100: it has no restore point that old")
	office.Says("image export vm images/100/other.raw - --at 0s", "error: point=100")
	far.Says("image export vm "+disk+" - --mirror office", "first")
	far.Says("image export vm "+disk+" "+t.TempDir()+" --mirror office --at 0s", "Exported "+disk+" as of 20")

	office.UseStandIns()
	office.Says("points test 100 --timeout 1s"+runDir, "error: the test has failed for 1 guest")
	office.Says("points", "failed: it has not answered within 1s")
	office.ComesToSay("health", "guests have failed their restore tests: 100")
	started, _ := os.ReadFile(office.Proxmox + "/started")
	if want := `^#.*\nagent: 1\nmemory: 16\nnet0: bridge=vmbr0,link_down=1\nscsi0: fast:9999\d+/vm-9999\d+-disk-0.raw\n$`; !regexp.MustCompile(want).Match(started) {
		t.Errorf("the copy has the configuration\n%s", started)
	}
	office.File("answers", "")
	if out := office.Says("points test --all"+runDir, "Guest 100: passed"); !strings.Contains(out, "\n  The test leaves out \"hostpci0: 01:00\".\nGuest 200: passed") {
		t.Errorf("the container is not tested: %s", out)
	}
	if started, _ := os.ReadFile(office.Proxmox + "/started"); !strings.HasSuffix(string(started), "unprivileged: 1\n"+idMap) {
		t.Errorf("the container's copy has the configuration\n%s", started)
	}
	office.ComesToSay("health", "WARNING: no node may fail")
	office.File("nodes/n1/lxc/200.conf", container)
	if out := office.Says("points test 200"+runDir, "error: exit status 2"); !strings.Contains(out, "Guest 200: could not be tested: its lxc.idmap has changed") {
		t.Errorf("a changed ID mapping: %s", out)
	}
	office.Says("points", "The last test of guest 200")
	office.Says("points 100", "The last test of guest 100")

	office.File("nodes/n1/qemu-server/999999999.conf", "lock: create\n")
	office.File("nodes/n1/qemu-server/999999998.conf", "name: a real guest\n")
	office.Says("points test --clean"+runDir, "")
	if left, _ := filepath.Glob(office.Proxmox + "/nodes/n1/*/9*.conf"); len(left) != 1 || !strings.HasSuffix(left[0], "8.conf") {
		t.Errorf("the tests leave %q", left)
	}

	if out := office.Run("ls -R vm") + office.Run("trash list") + office.Run("points"); strings.Contains(out, "vm-9999") || strings.Contains(out, "\n9999") {
		t.Errorf("the tests leave disks or points:\n%s", out)
	}

	far.UseStandIns()
	far.File("state", "io-error")
	far.Says("points test --all"+runDir, "error: exit status 2")
	far.ComesToSay("health", "mirror office: the restores of guests could not be tested: 100")
	far.File("refuses", "no such bridge")
	far.Says("points test --all"+runDir, "error: the test has failed for 1 guest")
	far.Says("points office/100", "failed: qm start 999990001: exit status 255: no such bridge")
	far.ComesToSay("health", "mirror office: guests have failed their restore tests: 100")

	t.Setenv("PATH", "")
	office.Says("points mount 100 /mnt", "error: guestfish is not installed: apt install")
}
