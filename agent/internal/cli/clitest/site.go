package clitest

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agenttest"
	"trinas/agent/internal/daemon"
	"trinas/test/qmstandin"
)

func GuestFile(vmid int) string { return fmt.Sprintf("nodes/n1/qemu-server/%d.conf", vmid) }

// Site is a cluster of one real agent, with a directory in place of Proxmox's cluster file system.
type Site struct {
	agenttest.Agent
	T       *testing.T
	Proxmox string
}

func NewSite(t *testing.T, storage string, changes ...func(*daemon.Options)) *Site {
	s, run := &Site{T: t, Proxmox: t.TempDir()}, RunAgent(changes...)
	s.File("storage.cfg", "trinas: "+storage+"\n\ttrinas-volume vm\n")
	s.File("nodes/n1/qemu-server/.keep", "")
	s.File("firewall/.keep", "")
	s.File("trinas.toml", "[pve]\ndir = '"+s.Proxmox+"'\n")
	listen := agenttest.FreeAddress(t)
	s.Agent = agenttest.StartCluster(t, 1, func(ctx context.Context, c config.Config) error {
		c.PVE.Dir, c.Mirror.Listen = s.Proxmox, listen
		return run(ctx, c)
	})[0]
	return s
}

func (s *Site) File(name, text string) {
	name = filepath.Join(s.Proxmox, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o750)); err != nil {
		s.T.Fatal(err)
	}
}

func (s *Site) Holds(name, want string) {
	s.T.Helper()
	if got, err := os.ReadFile(filepath.Join(s.Proxmox, name)); string(got) != want {
		s.T.Errorf("%s holds %q (%v), want %q", name, got, err, want)
	}
}

func (s *Site) Run(line string) string {
	args := append(strings.Fields(line), "--socket", s.Config.Control.Socket)
	if strings.HasPrefix(line, "restore") || strings.HasPrefix(line, "mirror takeover") || strings.HasPrefix(line, "points test") {
		args = append(args, "--config", filepath.Join(s.Proxmox, "trinas.toml"))
	}
	out, err := Run(s.T, args...)
	if err != nil {
		out += "error: " + err.Error()
	}
	return out
}

// Says runs a command once. It may fail only if words say so.
func (s *Site) Says(line, words string) string {
	s.T.Helper()
	out := s.Run(line)
	if !strings.Contains(out, words) || strings.Contains(out, "error: ") != strings.Contains(words, "error: ") {
		s.T.Fatalf("trinas %s: %s\nwant %q", line, out, words)
	}
	s.T.Logf("trinas %s\n%s", line, out)
	return out
}

func (s *Site) ComesToSay(line, words string) {
	s.T.Helper()
	for began := time.Now(); !strings.Contains(s.Run(line), words); time.Sleep(100 * time.Millisecond) {
		if time.Since(began) > time.Minute {
			s.T.Fatalf("trinas %s: %s\nwant %q", line, s.Run(line), words)
		}
	}
}

// UseStandIns makes the stand-ins for qm and pct of this site the ones that commands find.
func (s *Site) UseStandIns() {
	path, err := qmstandin.Install(s.Proxmox)
	if err != nil {
		s.T.Fatal(err)
	}
	s.File("priv/.keep", "")
	s.T.Setenv("PATH", path)
}

func (s *Site) Read(name string) string {
	raw, _ := os.ReadFile(filepath.Join(s.Proxmox, name))
	return string(raw)
}

func (s *Site) Remove(names ...string) {
	for _, name := range names {
		if err := os.Remove(filepath.Join(s.Proxmox, name)); err != nil {
			s.T.Fatal(err)
		}
	}
}

// NewGuestSite returns a site with a web page, and the volumes vm and bulk.
func NewGuestSite(t *testing.T) *Site {
	s := NewSite(t, "vm", func(d *daemon.Options) { d.Config.Web.Listen = agenttest.FreeAddress(t) })
	s.File("storage.cfg", "trinas: vm\n\ttrinas-volume vm\n\ntrinas: bulk\n\ttrinas-volume bulk\n")
	s.Says("volume create vm", "is created")
	s.Says("volume create bulk", "is created")
	return s
}

// AddGuest creates a VM with a disk in each of the volumes, and waits until those have saved its configuration.
func (s *Site) AddGuest(vmid int, name string, volumes ...string) {
	config := "name: " + name + "\n"
	s.File("disk.raw", strings.Repeat("x", 4096))
	for n, volume := range volumes {
		id := fmt.Sprintf("%s:%d/vm-%[2]d-disk-%d.raw", volume, vmid, n)
		s.Says("image import "+id+" "+s.Proxmox+"/disk.raw", "")
		config += fmt.Sprintf("scsi%d: %s\n", n, id)
	}
	records := func() (n int) {
		for _, volume := range volumes {
			n += strings.Count(s.Run("ls --all "+volume+" .trinas-guests"), fmt.Sprintf("config-%d-", vmid))
		}
		return n
	}
	want := records() + len(volumes)
	s.File(GuestFile(vmid), config)
	agenttest.WaitFor(s.T, s.Client, "the saved configuration", func(control.Status) bool {
		s.announceRemoval(volumes[0], agenttest.ImagePath(vmid, 0))
		return records() >= want
	})
}

// announceRemoval sends the plugin's request before it removes a disk. The agent then saves the guest's
// configuration at once, instead of in its next round.
func (s *Site) announceRemoval(volume, path string) {
	plugin := &http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", s.Config.Control.Socket)
	}}
	req, err := http.NewRequestWithContext(s.T.Context(), http.MethodDelete, "http://agent/v1/volumes/"+volume+"/snapshots?path="+path, nil)
	if err != nil {
		s.T.Fatal(err)
	}
	resp, err := plugin.RoundTrip(req)
	if err != nil {
		s.T.Fatal(err)
	}
	resp.Body.Close()
}

// DestroyGuest removes a VM of AddGuest.
func (s *Site) DestroyGuest(vmid int, volumes ...string) {
	if err := os.Remove(filepath.Join(s.Proxmox, GuestFile(vmid))); err != nil {
		s.T.Fatal(err)
	}
	for n, volume := range volumes {
		s.Says("image rm --yes "+volume+" "+agenttest.ImagePath(vmid, n), "")
	}
}

// MirrorTo returns once both sites know of a copy of guest 100.
func (s *Site) MirrorTo(far *Site) {
	_, add, _ := strings.Cut(s.Says("mirror offer vm --guest 100", "at the other site"), "  trinas ")
	far.Says(add+" --name office --every 5s", "Mirror office")
	far.ComesToSay("points office/100", "copy=")
	s.ComesToSay("mirror status", "current")
}
