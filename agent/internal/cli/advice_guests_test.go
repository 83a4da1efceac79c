package cli

import (
	"fmt"
	"os"
	"strings"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

// newMirroredGuests returns two sites. The guests at the first have restore points, and copies at the second.
func newMirroredGuests(a *admin, vmids ...int) (office, far *adviceNode) {
	office, far = a.adopt(clitest.NewSite(a.t, "fast")), a.adopt(clitest.NewSite(a.t, "dr"))
	office.Says("volume create vm", "is created")
	for _, vmid := range vmids {
		clitest.WriteFiles(a.t, office.Agent, map[string]clitest.SparseFile{agenttest.ImagePath(vmid, 0): clitest.Dense([]byte("first"))})
		office.File(clitest.GuestFile(vmid), fmt.Sprintf("agent: 1\nmemory: 16\nscsi0: fast:%d/vm-%[1]d-disk-0.raw\n", vmid))
	}
	office.Says("protect vm --keep daily=3", "keep daily=3")
	_, add, _ := strings.Cut(office.Says("mirror offer vm", "at the other site"), "  trinas ")
	far.Says(add+" --name office --every 5s", "Mirror office")
	for _, vmid := range vmids {
		office.ComesToSay(fmt.Sprint("points ", vmid), "point=")
		far.ComesToSay(fmt.Sprint("points office/", vmid), "copy=")
	}
	return office, far
}

func adviseOnProtection(a *admin) {
	office, far := newMirroredGuests(a, 100, 101, 102)
	office.Says("protect vm --guest 102 --keep daily=1", "")
	office.Remove(clitest.GuestFile(102))
	office.Says("image rm vm "+agenttest.ImagePath(102, 0)+" --yes", "")
	office.File(clitest.GuestFile(101), "scsi0: local-lvm:vm-101-disk-0\nunused0: fast:101/vm-101-disk-0.raw\n")
	storages, err := os.ReadFile(office.Proxmox + "/storage.cfg")
	a.must(err)
	office.File("storage.cfg", string(storages)+"\ntrinas: odd\n\ttrinas-volume vm\n\tcontent-dirs images=disks\n")

	bypassed := office.problem("trash-bypassed")
	bypassed.follow("volume set")
	unused, unprotected := office.problem("exception-unused"), office.problem("guest-unprotected")
	unused.follow("protect", "NUMBER", unused.Guests)
	unprotected.follow("protect", "NUMBER", unprotected.Guests)

	p, atSource := far.problem("guest-not-mirrored"), office.problem("guest-not-mirrored")
	remove, _ := p.command("mirror remove", "NUMBER", p.Guests)
	if there, _ := atSource.command("mirror remove", "MIRROR", "office", "NUMBER", atSource.Guests); there != remove {
		a.t.Errorf("the source advises %q, and the mirror %q", there, remove)
	}
	far.Says(remove+" --yes", "Deleted")                                              // it asks at a terminal
	for _, followed := range []*advised{bypassed, unused, unprotected, p, atSource} { // together, because each takes a round
		followed.ends()
	}

	far.Says("mirror set office --pause", "paused")
	p = far.problem("mirror-paused")
	p.follow("mirror set")
	p.ends()
}

func adviseOnRestoreTests(a *admin) {
	office, far := newMirroredGuests(a, 100)
	for guest, n := range map[string]*adviceNode{"100": office, "office/100": far} {
		n.UseStandIns()
		runDir := " --run-dir " + a.t.TempDir()
		// fail tests the guest while a file of the stand-in for qm causes a problem, and removes that cause.
		fail := func(check, file, text string) {
			n.File(file, text)
			n.Says("points test "+guest+runDir, "error: ")
			p := n.problem(check)
			n.Remove(file)
			n.File("answers", "")
			line, on := p.command("points test", "NUMBER", p.Guests)
			on.Says(line+runDir, "")
			p.ends()
		}
		fail("guest-untested", "state", "io-error")
		fail("test-failed", "refuses", "the image is corrupt")
		if n == office {
			fail("test-copy-left", "broken", "")
		}
	}
}
