package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/daemon"
)

// mirrorSite is a cluster of one real agent, with a directory in place of Proxmox's cluster file system.
type mirrorSite struct {
	agenttest.Agent
	t       *testing.T
	proxmox string
}

func newMirrorSite(t *testing.T, storage string, changes ...func(*daemon.Options)) *mirrorSite {
	s, run := &mirrorSite{t: t, proxmox: t.TempDir()}, runAgent(changes...)
	s.file("storage.cfg", "trinas: "+storage+"\n\ttrinas-volume vm\n")
	s.file("nodes/n1/qemu-server/.keep", "")
	s.file("firewall/.keep", "")
	s.file("trinas.toml", "[pve]\ndir = '"+s.proxmox+"'\n")
	listen := agenttest.FreeAddress(t)
	s.Agent = agenttest.StartCluster(t, 1, func(ctx context.Context, c config.Config) error {
		c.PVE.Dir, c.Mirror.Listen = s.proxmox, listen
		return run(ctx, c)
	})[0]
	return s
}

func (s *mirrorSite) file(name, text string) {
	name = filepath.Join(s.proxmox, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o750)); err != nil {
		s.t.Fatal(err)
	}
}

func (s *mirrorSite) holds(name, want string) {
	s.t.Helper()
	if got, err := os.ReadFile(filepath.Join(s.proxmox, name)); string(got) != want {
		s.t.Errorf("%s holds %q (%v), want %q", name, got, err, want)
	}
}

func (s *mirrorSite) run(line string) string {
	args := append(strings.Fields(line), "--socket", s.Config.Control.Socket)
	if strings.HasPrefix(line, "restore") || strings.HasPrefix(line, "mirror takeover") || strings.HasPrefix(line, "points test") {
		args = append(args, "--config", filepath.Join(s.proxmox, "trinas.toml"))
	}
	out, err := runCLI(s.t, args...)
	if err != nil {
		out += "error: " + err.Error()
	}
	return out
}

// says runs a command once. It may fail only if words say so.
func (s *mirrorSite) says(line, words string) string {
	s.t.Helper()
	out := s.run(line)
	if !strings.Contains(out, words) || strings.Contains(out, "error: ") != strings.Contains(words, "error: ") {
		s.t.Fatalf("trinas %s: %s\nwant %q", line, out, words)
	}
	s.t.Logf("trinas %s\n%s", line, out)
	return out
}

func (s *mirrorSite) comesToSay(line, words string) {
	s.t.Helper()
	for began := time.Now(); !strings.Contains(s.run(line), words); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			s.t.Fatalf("trinas %s: %s\nwant %q", line, s.run(line), words)
		}
	}
}

// Goal: two commands set up a mirror, and an admin tests, verifies, takes over and starts its guests.
// One guest that cannot be taken over does not hold up the others. Method: real agents, and a script in
// place of qm.
func TestMirror(t *testing.T) {
	office, far := newMirrorSite(t, "fast"), newMirrorSite(t, "dr")
	far.file("bin/qm", "#!/bin/sh\necho \"$@\" >>'"+far.proxmox+"/started'\n")
	t.Setenv("PATH", far.proxmox+"/bin:"+os.Getenv("PATH"))
	disk, other := agenttest.ImagePath(100, 0), agenttest.ImagePath(101, 0)
	write := func(text string) {
		writeFiles(t, office.Agent, map[string]sparseFile{disk: {uint64(len(text)), []byte(text)}})
	}
	office.says("volume create vm", "is created")
	write("first")
	writeFiles(t, office.Agent, map[string]sparseFile{other: {5, []byte("other")}})
	office.file("nodes/n1/qemu-server/100.conf", "args: -S\nname: shop\nnet0: bridge=vmbr0\nscsi0: fast:100/vm-100-disk-0.raw\n")
	office.file("nodes/n1/qemu-server/101.conf", "scsi0: fast:101/vm-101-disk-0.raw\n")
	far.file("nodes/n1/qemu-server/101.conf", "name: ours\n")
	office.says("image activate vm "+disk, "")

	far.says("mirror status", "No mirrors and no offers")
	office.says("mirror offer vm --address a;b", "error: offer volume vm: cannot read the address")
	_, add, _ := strings.Cut(office.says("mirror offer vm", "at the other site"), "  trinas ")
	office.says("mirror status", "its token is unused")
	far.says(add+" --rate 100", "error: add the mirror: a rate of 100 B a second is too low")
	far.says(add+" --keep last=99", "error: add the mirror: --keep last=99 asks for more than 40")
	far.says("mirror add 127.0.0.1:1 --token mirror-abc", "error: add the mirror: the token is incomplete")
	far.says(add+" --name office --every 5s --rate 10MiB", "Mirror office, into volume vm: every 5s, at most 10 MiB/s")
	far.comesToSay("points office/100", "copy=")
	far.comesToSay("points office/101", "copy=")
	far.says("mirror status", "100    shop")
	far.says("df", "mirror copies")
	far.says("restore office/100", "error: a mirror's guest is either tested or taken over")
	far.says("restore office/100 --as 9100", `Left out "args: -S"`)
	far.holds("nodes/n1/qemu-server/9100.conf", "name: copy-of-shop\nnet0: bridge=vmbr0,link_down=1\nscsi0: dr:9100/vm-9100-disk-0.raw\n")
	far.says("mirror verify office", "Guest 100: its copy equals the source.")
	far.says("mirror set office --pause", "paused")
	far.comesToSay("health", "mirror office is paused")

	const takeover = "mirror takeover office --bridge vmbr0=vmbr1 --start"
	far.says(takeover, "error: 1 guest would run here instead of at office (100): add --yes")
	far.says(takeover+" --yes", "error: mirror office: at the source: guests have active disks (100)")
	write("final")
	office.says("image deactivate vm "+disk, "")
	out := far.says(takeover+" --yes", "error: the takeover has failed for 1 guest")
	if !strings.Contains(out, "Guest 100 is started") || !strings.Contains(out, "guest 101 exists already") {
		t.Errorf("the takeover says: %s", out)
	}
	far.holds("started", "start 100\n")
	far.holds("nodes/n1/qemu-server/100.conf", "name: shop\nnet0: bridge=vmbr1\nscsi0: dr:100/vm-100-disk-0.raw\n")
	far.holds("nodes/n1/qemu-server/101.conf", "name: ours\n")
	far.says("image export vm "+disk+" -", "final")
	far.says(takeover+" --guest 100", "Guest 100 was taken over before.")
	office.says("image activate vm "+disk, "error: guest 100 was taken over")
	office.says("events", "takes over guest 100")
	far.comesToSay("mirror status", "taken over\n")
	office.says("mirror undo-takeover home --yes", "forgotten the takeover of 100")
	office.says("image activate vm "+disk, "")

	far.says("mirror remove office --guest 101 --yes", "Deleted all copies of guest office/101")
	far.says("mirror remove office --yes", "Deleted mirror office and all its copies")
	office.says("mirror revoke home --yes", "is revoked")
	office.says("mirror status", "No mirrors and no offers")
	far.says("image export vm "+disk+" -", "final")
}
