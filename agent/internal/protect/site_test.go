package protect

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

// site is a simulated cluster with the volume vms, whose nodes run a Service each. A directory stands
// in for Proxmox's cluster file system.
type site struct {
	*sim.Cluster
	t       *testing.T
	vol     volume.ID
	name    string // of that volume
	proxmox pve.Dir
	first   *site // has the services, if this one stands for a further volume
	xid     atomic.Uint32
	ahead   atomic.Int64 // how far the nodes' wall clocks are ahead

	mu       sync.Mutex
	services [3]*Service
	stops    [3]func()
	users    []image.User // of every image
}

// Use implements Users.
func (s *site) Use(context.Context, string, string) (image.Use, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return image.Use{Users: s.users}, nil
}

func newSite(t *testing.T, seed uint64, proxmox bool, adjust ...func(*replica.Options)) *site {
	s := &site{t: t, name: "vms"}
	s.Cluster = sim.New(t, seed, 3, func(o *replica.Options) {
		o.WallClock = func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
		for _, change := range adjust {
			change(o)
		}
	})
	s.vol = s.Volume("vms")
	s.must(s.Node(1).SetTrash(t.Context(), "vms", 3*day))
	if proxmox {
		s.proxmox = pve.Dir(t.TempDir())
		s.writeProxmox("storage.cfg", "trinas: fast\n\ttrinas-volume vms\n\nlvmthin: local-lvm\n")
		s.writeProxmox("nodes/node1/lxc/.keep", "")
	}
	for id := range uint64(3) {
		s.startService(id + 1)
		t.Cleanup(func() { s.stops[id]() })
	}
	return s
}

// addBulk adds the volume and storage bulk, with another primary. The result's helpers act on that volume.
func (s *site) addBulk() *site {
	bulk := &site{Cluster: s.Cluster, t: s.t, name: "bulk", vol: s.Volume("bulk"), proxmox: s.proxmox, first: s}
	s.must(s.Node(1).SetTrash(s.t.Context(), "bulk", 3*day))
	s.writeProxmox("storage.cfg", "trinas: fast\n\ttrinas-volume vms\n\ntrinas: bulk\n\nlvmthin: local-lvm\n")
	time.Sleep(time.Second)
	s.must(s.Node(1).Transfer(s.t.Context(), "bulk", fmt.Sprint("node", s.Primary(s.vol)%3+1)))
	return bulk
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *site) startService(id uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	service := New(s.Node(id), s, s.proxmox, slog.New(slog.DiscardHandler))
	var running sync.WaitGroup
	running.Go(func() { service.Run(ctx) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.services[id-1], s.stops[id-1] = service, func() { cancel(); running.Wait() }
}

// interrupt crashes a node, or else cuts it off, for a while.
func (s *site) interrupt(id uint64, crash bool, away time.Duration) {
	if !crash {
		s.Net.Isolate(id)
		time.Sleep(away)
		s.Net.Rejoin(id)
		return
	}
	s.Crash(id)
	s.stops[id-1]()
	time.Sleep(away)
	s.Start(id)
	s.startService(id)
}

func (s *site) service(id uint64) *Service {
	if s.first != nil {
		return s.first.service(id)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.services[id-1]
}

func (s *site) writeProxmox(name, text string) {
	file := filepath.Join(string(s.proxmox), name)
	s.must(os.MkdirAll(filepath.Dir(file), 0o755))
	s.must(os.WriteFile(file, []byte(text), 0o640))
}

// do repeats an operation through all nodes until it is answered.
func (s *site) do(op volume.Op) volume.Result {
	op.ID = volume.RequestID{Client: 1, XID: s.xid.Add(1)}
	for node := range uint64(100) {
		if res, err := s.Do(node%3+1, s.vol, op, 5*time.Second); err == nil {
			return res
		}
		time.Sleep(100 * time.Millisecond)
	}
	s.t.Errorf("operation %d has no answer", op.Kind)
	return volume.Result{Err: volume.EIO}
}

func (s *site) find(file string) volume.Attr {
	attr, err := image.Find(s.t.Context(), s.Node(1), s.vol, file)
	s.must(err)
	return attr
}

func block(text string) []byte { return append([]byte(text), make([]byte, 4096-len(text))...) }

// write puts text at the start of a file, which it creates if necessary.
func (s *site) write(file, text string) volume.Attr {
	s.must(s.Node(1).MakeDirectories(s.t.Context(), s.name, []string{path.Dir(file)}))
	dir := s.find(path.Dir(file))
	f := s.do(volume.Op{Kind: volume.Create, File: dir.File, Gen: dir.Gen, Name: path.Base(file)}).Obj.After
	s.do(volume.Op{Kind: volume.Write, File: f.File, Gen: f.Gen, Data: block(text)})
	return f
}

func (s *site) read(file string) string {
	f := s.find(file)
	return string(bytes.TrimRight(s.do(volume.Op{Kind: volume.Read, File: f.File, Gen: f.Gen, Count: 4096}).Data, "\x00"))
}

func (s *site) expect(file, want string) {
	s.t.Helper()
	if got := s.read(file); got != want {
		s.t.Errorf("%s holds %q, want %q", file, got, want)
	}
}

// free removes a disk as the storage plugin does.
func (s *site) free(file string) {
	s.service(2).BeforeRemoval(s.t.Context(), s.name, file)
	s.must(s.Node(2).DeleteSnapshots(s.t.Context(), s.name, file))
	dir := s.find(path.Dir(file))
	s.do(volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: path.Base(file)})
}

func (s *site) protect(req control.ProtectRequest) {
	s.t.Helper()
	s.must(s.service(2).Protect(s.t.Context(), s.name, req))
}

func (s *site) guest(id string) (g control.GuestProtection) {
	s.t.Helper()
	p, err := s.service(3).Protection(s.t.Context(), "", id, true)
	s.must(err)
	for _, v := range p.Volumes {
		if v.Volume == s.name && len(v.Guests) > 0 {
			g = v.Guests[0]
		}
	}
	return g
}

func (s *site) restore(req control.RestoreRequest) control.Restored {
	s.t.Helper()
	done, err := s.service(3).Restore(s.t.Context(), req)
	s.must(err)
	return done
}

func diskPath(guest, n int) string { return fmt.Sprintf("images/%d/vm-%[1]d-disk-%d.raw", guest, n) }

func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}
