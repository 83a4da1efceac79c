package protectcmd

import (
	"os"
	"strings"
	"testing"

	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/cli/clitest"
)

// Goal: two commands set up a mirror, and an admin tests, verifies, takes over and starts its guests.
// One guest that cannot be taken over does not hold up the others. Method: real agents, and a script in
// place of qm.
func TestMirror(t *testing.T) {
	office, far := clitest.NewSite(t, "fast"), clitest.NewSite(t, "dr")
	far.File("bin/qm", "#!/bin/sh\necho \"$@\" >>'"+far.Proxmox+"/started'\n")
	t.Setenv("PATH", far.Proxmox+"/bin:"+os.Getenv("PATH"))
	disk, other := agenttest.ImagePath(100, 0), agenttest.ImagePath(101, 0)
	write := func(text string) {
		clitest.WriteFiles(t, office.Agent, map[string]clitest.SparseFile{disk: clitest.Dense([]byte(text))})
	}
	office.Says("volume create vm", "is created")
	write("first")
	clitest.WriteFiles(t, office.Agent, map[string]clitest.SparseFile{other: clitest.Dense([]byte("other"))})
	office.File("nodes/n1/qemu-server/100.conf", "args: -S\nname: shop\nnet0: bridge=vmbr0\nscsi0: fast:100/vm-100-disk-0.raw\n")
	office.File("nodes/n1/qemu-server/101.conf", "scsi0: fast:101/vm-101-disk-0.raw\n")
	far.File("nodes/n1/qemu-server/101.conf", "name: ours\n")
	office.Says("image activate vm "+disk, "")

	far.Says("mirror status", "No mirrors and no offers")
	office.Says("mirror offer vm --address a;b", "error: offer volume vm: cannot read the address")
	_, add, _ := strings.Cut(office.Says("mirror offer vm", "at the other site"), "  trinas ")
	office.Says("mirror status", "its token is unused")
	far.Says(add+" --rate 100", "error: add the mirror: a rate of 100 B a second is too low")
	far.Says(add+" --keep last=99", "error: add the mirror: --keep last=99 asks for more than 40")
	far.Says("mirror add 127.0.0.1:1 --token mirror-abc", "error: add the mirror: the token is incomplete")
	far.Says(add+" --name office --every 5s --rate 10MiB", "Mirror office, into volume vm: every 5s, at most 10 MiB/s")
	far.ComesToSay("points office/100", "copy=")
	far.ComesToSay("points office/101", "copy=")
	far.Says("mirror status", "100    shop")
	far.Says("df", "mirror copies")
	far.Says("restore office/100", "error: a mirror's guest is either tested or taken over")
	far.Says("restore office/100 --as 9100", `Left out "args: -S"`)
	far.Holds("nodes/n1/qemu-server/9100.conf", "name: copy-of-shop\nnet0: bridge=vmbr0,link_down=1\nscsi0: dr:9100/vm-9100-disk-0.raw\n")
	far.Says("mirror verify office", "Guest 100: its copy equals the source.")
	far.Says("mirror set office --pause", "paused")
	far.ComesToSay("health", "mirror office is paused")

	const takeover = "mirror takeover office --bridge vmbr0=vmbr1 --start"
	far.Says(takeover, "error: 1 guest would run here instead of at office (100): add --yes")
	far.Says(takeover+" --yes", "error: mirror office: at the source: guests have active disks (100)")
	write("final")
	office.Says("image deactivate vm "+disk, "")
	out := far.Says(takeover+" --yes", "error: the takeover has failed for 1 guest")
	if !strings.Contains(out, "Guest 100 is started") || !strings.Contains(out, "guest 101 exists already") {
		t.Errorf("the takeover says: %s", out)
	}
	far.Holds("started", "start 100\n")
	far.Holds("nodes/n1/qemu-server/100.conf", "name: shop\nnet0: bridge=vmbr1\nscsi0: dr:100/vm-100-disk-0.raw\n")
	far.Holds("nodes/n1/qemu-server/101.conf", "name: ours\n")
	far.Says("image export vm "+disk+" -", "final")
	far.Says(takeover+" --guest 100", "Guest 100 was taken over before.")
	office.Says("image activate vm "+disk, "error: guest 100 was taken over")
	office.Says("events", "takes over guest 100")
	far.ComesToSay("mirror status", "taken over\n")
	office.Says("mirror undo-takeover home --yes", "forgotten the takeover of 100")
	office.Says("image activate vm "+disk, "")

	far.Says("mirror remove office --guest 101 --yes", "Deleted all copies of guest office/101")
	far.Says("mirror remove office --yes", "Deleted mirror office and all its copies")
	office.Says("mirror revoke home --yes", "is revoked")
	office.Says("mirror status", "No mirrors and no offers")
	far.Says("image export vm "+disk+" -", "final")
}
