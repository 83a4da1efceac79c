package cli

import (
	"fmt"
	"os"
	"strings"

	"trinas/agent/internal/agenttest"
)

// newMirroredGuests returns two sites. The guests at the first have restore points, and copies at the second.
func newMirroredGuests(a *admin, vmids ...int) (office, far *adviceNode) {
	office, far = a.adopt(newMirrorSite(a.t, "fast")), a.adopt(newMirrorSite(a.t, "dr"))
	office.says("volume create vm", "is created")
	for _, vmid := range vmids {
		writeFiles(a.t, office.Agent, map[string]sparseFile{agenttest.ImagePath(vmid, 0): {5, []byte("first")}})
		office.file(guestFile(vmid), fmt.Sprintf("agent: 1\nmemory: 16\nscsi0: fast:%d/vm-%[1]d-disk-0.raw\n", vmid))
	}
	office.says("protect vm --keep daily=3", "keep daily=3")
	_, add, _ := strings.Cut(office.says("mirror offer vm", "at the other site"), "  trinas ")
	far.says(add+" --name office --every 5s", "Mirror office")
	for _, vmid := range vmids {
		office.comesToSay(fmt.Sprint("points ", vmid), "point=")
		far.comesToSay(fmt.Sprint("points office/", vmid), "copy=")
	}
	return office, far
}

func guestFile(vmid int) string { return fmt.Sprintf("nodes/n1/qemu-server/%d.conf", vmid) }

func adviseOnProtection(a *admin) {
	office, far := newMirroredGuests(a, 100, 101, 102)
	office.says("protect vm --guest 102 --keep daily=1", "")
	office.remove(guestFile(102))
	office.says("image rm vm "+agenttest.ImagePath(102, 0)+" --yes", "")
	office.file(guestFile(101), "scsi0: local-lvm:vm-101-disk-0\nunused0: fast:101/vm-101-disk-0.raw\n")
	storages, err := os.ReadFile(office.proxmox + "/storage.cfg")
	a.must(err)
	office.file("storage.cfg", string(storages)+"\ntrinas: odd\n\ttrinas-volume vm\n\tcontent-dirs images=disks\n")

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
	far.says(remove+" --yes", "Deleted")                                              // it asks at a terminal
	for _, followed := range []*advised{bypassed, unused, unprotected, p, atSource} { // together, because each takes a round
		followed.ends()
	}

	far.says("mirror set office --pause", "paused")
	p = far.problem("mirror-paused")
	p.follow("mirror set")
	p.ends()
}

func adviseOnRestoreTests(a *admin) {
	office, far := newMirroredGuests(a, 100)
	for guest, n := range map[string]*adviceNode{"100": office, "office/100": far} {
		n.useStandIns()
		runDir := " --run-dir " + a.t.TempDir()
		// fail tests the guest while a file of the stand-in for qm causes a problem, and removes that cause.
		fail := func(check, file, text string) {
			n.file(file, text)
			n.says("points test "+guest+runDir, "error: ")
			p := n.problem(check)
			n.remove(file)
			n.file("answers", "")
			line, on := p.command("points test", "NUMBER", p.Guests)
			on.says(line+runDir, "")
			p.ends()
		}
		fail("guest-untested", "state", "io-error")
		fail("test-failed", "refuses", "the image is corrupt")
		if n == office {
			fail("test-copy-left", "broken", "")
		}
	}
}
