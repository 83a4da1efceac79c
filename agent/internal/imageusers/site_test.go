package imageusers

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/internal/ask"
	"trinas/agent/pve"
	"trinas/nfsgw/drive"
	"trinas/replica"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

// site is three Proxmox hosts in virtual time, with the volumes and storages a and b. Its guests use the mount.
type site struct {
	t       *testing.T
	dir     string // has /etc/pve, and the control groups of each host
	cluster *sim.Cluster
	volumes map[string]volume.ID
	hosts   []*testHost
	guests  []*testGuest
}

type testHost struct {
	id      uint64
	agent   atomic.Pointer[Node]
	isOlder bool // it behaves like release 0.7.0
}

func (h *testHost) String() string { return fmt.Sprint("node", h.id) }

type testDisk struct {
	volume, path string
	id           volume.ID
	file         volume.Attr
}

// String returns Proxmox's volume ID.
func (d *testDisk) String() string { return d.volume + ":" + strings.TrimPrefix(d.path, "images/") }

type testGuest struct {
	id    int
	disks []*testDisk
	home  *testHost // has its configuration
	lock  string
}

func newSite(t *testing.T, seed uint64) *site {
	s := &site{t: t, dir: t.TempDir()}
	s.cluster = sim.New(t, seed, 3, func(o *replica.Options) {
		h := &testHost{id: uint64(len(s.hosts) + 1)}
		s.hosts, o.Answer = append(s.hosts, h), h.answer
	})
	s.volumes = map[string]volume.ID{"a": s.cluster.Volume("a"), "b": s.cluster.Volume("b")}
	s.put("pve/storage.cfg", "trinas: a\n\ntrinas: b\n")
	for _, h := range s.hosts {
		s.startAgent(h)
	}
	time.Sleep(3 * time.Second)
	return s
}

func (s *site) must(err error) {
	if s.t.Helper(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) put(name, text string) {
	s.must(os.MkdirAll(filepath.Join(s.dir, path.Dir(name)), 0o700))
	s.must(os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o600))
}

func (s *site) startAgent(h *testHost) {
	node := s.cluster.Node(h.id)
	n := New(node, drive.New(node, drive.Options{}), pve.Dir(filepath.Join(s.dir, "pve")), slog.New(slog.DiscardHandler))
	n.cgroups = os.DirFS(filepath.Join(s.dir, h.String()))
	h.agent.Store(n)
}

func (h *testHost) answer(ctx context.Context, from, topic string, body []byte) ([]byte, error) {
	if h.isOlder && topic == string(runningTopic) {
		return nil, errors.New("unknown topic")
	}
	handlers := ask.Handlers{}
	Register(handlers, func() (*Node, error) { return h.agent.Load(), nil })
	return handlers[topic](ctx, from, body)
}

// activate is the plugin's activate_volume. source is that of a live migration, or nil.
func (h *testHost) activate(d *testDisk, task string, source *testHost) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), 39*time.Second)
	defer cancel()
	switch n := h.agent.Load(); {
	case h.isOlder && source != nil:
		_, err = n.base.ClaimForMigration(ctx, d.volume, d.path, source.String())
	case h.isOlder:
		_, err = n.base.Claim(ctx, d.volume, d.path)
	case source != nil:
		_, err = n.ClaimForMigration(ctx, d.volume, d.path, source.String())
	default:
		_, err = n.ClaimForTask(ctx, d.volume, d.path, task)
	}
	return err
}

func (s *site) newDisk(volumeName string, owner int) *testDisk {
	d := &testDisk{volume: volumeName, path: fmt.Sprintf("images/%d/vm-%[1]d-disk-0.raw", owner), id: s.volumes[volumeName]}
	files := volume.ClientOf(s.cluster.Node(1).Do, d.id)
	dir, err := files.MkdirAll(s.t.Context(), path.Dir(d.path), 0o755)
	s.must(err)
	created, err := files.Run(s.t.Context(), volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: path.Base(d.path)})
	s.must(err)
	d.file = created.Obj.After
	return d
}

func (s *site) newGuest(id int, home *testHost, disks ...*testDisk) *testGuest {
	g := &testGuest{id: id, disks: disks, home: home}
	s.guests = append(s.guests, g)
	s.configure(g, home, "")
	return g
}

func (g *testGuest) configFile() string {
	return fmt.Sprintf("pve/nodes/%s/qemu-server/%d.conf", g.home, g.id)
}

func (s *site) configure(g *testGuest, home *testHost, lock string) {
	s.t.Logf("guest %d belongs to %s, with lock %q", g.id, home, lock)
	s.must(os.RemoveAll(filepath.Join(s.dir, g.configFile())))
	g.home, g.lock = home, lock
	var text strings.Builder
	if lock != "" {
		fmt.Fprintln(&text, "lock:", lock)
	}
	for i, d := range g.disks {
		fmt.Fprintf(&text, "scsi%d: %s,size=1M\n", i, d)
	}
	s.put(g.configFile(), text.String())
}

func (s *site) setRunning(g *testGuest, h *testHost, running bool) {
	events := map[bool]string{false: "populated 0\nfrozen 0\n", true: "populated 1\nfrozen 0\n"}
	s.put(fmt.Sprintf("%s/qemu.slice/%d.scope/cgroup.events", h, g.id), events[running])
}

// write returns false if the host is fenced.
func (s *site) write(h *testHost, d *testDisk) bool {
	res, err := s.cluster.Do(h.id, d.id, volume.Op{Kind: volume.Write, File: d.file.File, Gen: d.file.Gen, Data: []byte("x")}, time.Minute)
	if err != nil || res.Err != volume.OK && res.Err != volume.EFENCED {
		s.t.Fatalf("write %s on %s: %v, errno %d", d, h, err, res.Err)
	}
	return res.Err == volume.OK
}
