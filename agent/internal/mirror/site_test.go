package mirror

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/sim"
	"trinas/replica/volume"
)

const mib = 1 << 20

// site is a simulated cluster with the volume vms, whose nodes run a Service each.
type site struct {
	*sim.Cluster
	t          *testing.T
	name       string
	link       *link
	vol        volume.ID
	proxmox    pve.Dir // a directory that stands in for Proxmox's cluster file system, or ""
	xid        atomic.Uint32
	ahead      atomic.Int64       // how far its nodes' wall clocks are ahead
	tableBytes int64              // for services that start later
	options    []*replica.Options // of each node; they have its current disk

	mu       sync.Mutex
	services []*Service
	stops    []func()
}

// world is two sites, and the link between them.
type world struct {
	*link
	t           *testing.T
	office, far *site
	smallLogs   bool
}

type layout struct {
	seed                  uint64
	officeNodes, farNodes int
	bytesPerSecond        int
	proxmox               bool
	smallLogs             bool // see sim.SmallLog
}

// simulate runs a test in virtual time.
func simulate(t *testing.T, l layout, test func(*world)) {
	t.Parallel()
	simulateAlone(t, l, test)
}

// simulateAlone is simulate while no other test runs.
func simulateAlone(t *testing.T, l layout, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{link: newLink(25*time.Millisecond, l.bytesPerSecond), t: t, smallLogs: l.smallLogs}
		t.Cleanup(func() {
			time.Sleep(dialLimit) // dials outlast their requests
			w.reset()
			w.carrying.Wait()
		})
		w.office, w.far = w.newSite("office", 2*l.seed, l.officeNodes, l.proxmox), w.newSite("far", 2*l.seed+1, l.farNodes, l.proxmox)
		test(w)
	})
}

func (w *world) newSite(name string, seed uint64, nodes int, proxmox bool) *site {
	s := &site{t: w.t, name: name, link: w.link}
	machines := 0
	s.Cluster = sim.New(w.t, seed, nodes, func(o *replica.Options) {
		index := machines
		machines++
		s.options = append(s.options, o)
		o.SegmentBytes, o.ReserveBytes = 4*mib, 16*mib
		if w.smallLogs {
			sim.SmallLog(o)
		}
		o.WallClock = func() time.Time { return time.Now().Add(time.Duration(s.ahead.Load())) }
		o.Answer = func(ctx context.Context, from, _ string, body []byte) ([]byte, error) {
			s.mu.Lock()
			service := s.services[index]
			s.mu.Unlock()
			return topic.Handler(service.answer)(ctx, from, body)
		}
	})
	s.vol = s.Volume("vms")
	s.must(s.Node(1).SetTrash(w.t.Context(), "vms", 24*time.Hour))
	if proxmox {
		s.proxmox = pve.Dir(w.t.TempDir())
		s.writeProxmox("storage.cfg", "trinas: "+name+"\n\ttrinas-volume vms\n")
		s.writeProxmox("nodes/node1/lxc/.keep", "")
	}
	s.services, s.stops = make([]*Service, nodes), make([]func(), nodes)
	for i := range nodes {
		s.startService(uint64(i + 1))
		w.t.Cleanup(func() { s.stops[i]() })
	}
	return s
}

func (s *site) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatalf("%s: %v", s.name, err)
	}
}

// refused expects an error that has these words.
func (s *site) refused(err error, words string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		s.t.Errorf("%s: the error is %v, want one with %q", s.name, err, words)
	}
}

func (s *site) address(id uint64) string { return fmt.Sprintf("%s%d:7374", s.name, id) }

func (s *site) startService(id uint64) {
	ctx, cancel := context.WithCancel(context.Background())
	log := slog.New(slog.DiscardHandler)
	if os.Getenv("MIRROR_LOG") != "" {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", s.address(id))
	}
	service := New(Options{Node: s.Node(id), Protect: protect.New(s.Node(id), nil, s.proxmox, log), Proxmox: s.proxmox, Log: log,
		Address: s.address(id), Listen: s.link.listen, Dial: s.link.dial, TableBytes: s.tableBytes,
		HasBridge: func(name string) bool { return name == "vmbr1" }})
	var running sync.WaitGroup
	running.Go(func() { service.Run(ctx) })
	s.mu.Lock()
	defer s.mu.Unlock()
	s.services[id-1], s.stops[id-1] = service, func() { cancel(); running.Wait() }
}

// crash cuts the power of some nodes for a while.
func (s *site) crash(during func(), ids ...uint64) {
	for _, id := range ids {
		s.Crash(id)
		s.stops[id-1]()
	}
	during()
	for _, id := range ids {
		s.Start(id)
		s.startService(id)
	}
}

// service returns that of the last node.
func (s *site) service() *Service {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.services[len(s.services)-1]
}

// pair returns the site's end of the only pair.
func (s *site) pair() pair {
	return slices.Concat(s.service().pairsWith(cluster.OfferPrefix), s.service().pairsWith(cluster.MirrorPrefix))[0]
}

func (s *site) offer(req control.OfferRequest) control.Offered {
	s.t.Helper()
	req.Volume = "vms"
	for i := range s.services {
		req.Addresses = append(req.Addresses, s.address(uint64(i+1)))
	}
	o, err := s.service().OfferMirror(s.t.Context(), req)
	s.must(err)
	return o
}

func addRequest(o control.Offered, name, keep string) control.AddMirrorRequest {
	return control.AddMirrorRequest{Token: o.Token, Name: name, Addresses: o.Addresses, Keep: &keep}
}

// mirror has the site mirror another one.
func (s *site) mirror(source *site, req control.OfferRequest, keep string) {
	s.t.Helper()
	_, err := s.service().AddMirror(s.t.Context(), addRequest(source.offer(req), source.name, keep))
	s.must(err)
}

func (s *site) status() control.Mirrors {
	s.t.Helper()
	all, err := s.service().Mirrors(s.t.Context())
	s.must(err)
	return all
}

// guest returns the state of a guest in the site's mirror.
func (s *site) guest(id string) control.MirroredGuest {
	s.t.Helper()
	for _, g := range s.status().Mirrors[0].Guests {
		if g.Guest == id {
			return g
		}
	}
	return control.MirroredGuest{}
}

func (s *site) await(what string, limit time.Duration, done func() bool) {
	s.t.Helper()
	for began := time.Now(); !done(); time.Sleep(250 * time.Millisecond) {
		if time.Since(began) > limit {
			s.t.Fatalf("%s: no %s after %s: %+v", s.name, what, limit, s.status())
		}
	}
}

// awaitCopies waits until the guests' copies have all that was written before.
func (s *site) awaitCopies(guests ...string) {
	s.t.Helper()
	since := time.Now().Add(time.Duration(s.ahead.Load()))
	s.await("new copy", 4*time.Minute, func() bool {
		return !slices.ContainsFunc(guests, func(id string) bool { return !s.guest(id).AsOf.After(since) })
	})
}

// problems returns the health problems of all nodes.
func (s *site) problems() (all string) {
	for _, service := range s.services {
		for _, p := range service.Problems() {
			all += fmt.Sprintf("%s: %s: %s\n", p.Check, p.Text, p.Next)
		}
	}
	return all
}

func (s *site) expectProblem(words string) {
	s.t.Helper()
	if got := s.problems(); !strings.Contains(got, words) || words == "" && got != "" {
		s.t.Errorf("%s has the problems %q, want %q", s.name, got, words)
	}
}

func (s *site) points(kind, guest string) []point {
	s.t.Helper()
	points, err := s.pair().points(s.t.Context(), kind, guest)
	s.must(err)
	return points
}

func (s *site) job(ask func(context.Context, string, control.MirrorJob) (control.MirrorJobState, error), name string, guests ...string) (state control.MirrorJobState) {
	s.t.Helper()
	s.await("end of the job", 5*time.Minute, func() bool {
		var err error
		state, err = ask(s.t.Context(), name, control.MirrorJob{Guests: guests, Since: state.Since})
		s.must(err)
		return !slices.ContainsFunc(state.Guests, func(g control.MirrorJobGuest) bool { return g.Pending })
	})
	return state
}

func (s *site) restore(req control.RestoreRequest) (control.Restored, error) {
	req.Mirror, req.Takeover = s.service().mirrors()[0].settings.Name, req.As == ""
	return s.service().RestoreCopy(s.t.Context(), req)
}

func (s *site) mustRestore(req control.RestoreRequest) control.Restored {
	s.t.Helper()
	done, err := s.restore(req)
	s.must(err)
	return done
}

func (s *site) writeProxmox(name, text string) {
	file := filepath.Join(string(s.proxmox), name)
	s.must(os.MkdirAll(filepath.Dir(file), 0o755))
	s.must(os.WriteFile(file, []byte(text), 0o640))
}

// do repeats an operation through all nodes until it is answered.
func (s *site) do(op volume.Op) volume.Result {
	op.ID = volume.RequestID{Client: 1, XID: s.xid.Add(1)}
	for try, began := uint64(0), time.Now(); time.Since(began) < 10*time.Minute; try++ {
		if res, err := s.Do(try%uint64(len(s.stops))+1, s.vol, op, 70*time.Second); err == nil {
			return res
		}
		time.Sleep(200 * time.Millisecond)
	}
	s.t.Errorf("%s: operation %d has no answer after ten minutes", s.name, op.Kind)
	return volume.Result{Err: volume.EIO}
}

// find returns a file. It creates what is missing of its path, the last name as a file if it has a dot.
func (s *site) find(file string) volume.Attr {
	at := volume.Attr{File: volume.RootID, Gen: 1}
	for name := range strings.SplitSeq(file, "/") {
		op := volume.Op{Kind: volume.Lookup, File: at.File, Gen: at.Gen, Name: name}
		res := s.do(op)
		if op.Kind = volume.MkDir; path.Ext(name) != "" {
			op.Kind = volume.Create
		}
		if res.Err == volume.ENOENT {
			res = s.do(op)
		}
		at = res.Obj.After
	}
	return at
}

func (s *site) write(file string, offset int, data []byte) {
	f := s.find(file)
	for part := range slices.Chunk(data, mib) {
		if res := s.do(volume.Op{Kind: volume.Write, File: f.File, Gen: f.Gen, Offset: uint64(offset), Data: part}); res.Err != volume.OK {
			s.t.Errorf("%s: write %s: errno %d", s.name, file, res.Err)
		}
		offset += len(part)
	}
}

func (s *site) remove(file string) {
	dir := s.find(path.Dir(file))
	s.do(volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: path.Base(file)})
}

// readAll reads a file or a snapshot. It returns false if that is gone.
func (s *site) readAll(op volume.Op) (data []byte, ok bool) {
	for op.Count = mib; ; op.Offset += mib {
		res := s.do(op)
		if data = append(data, res.Data...); res.EOF || res.Err != volume.OK {
			return data, res.Err == volume.OK
		}
	}
}

func (s *site) read(file string) []byte {
	f := s.find(file)
	data, _ := s.readAll(volume.Op{Kind: volume.Read, File: f.File, Gen: f.Gen})
	return data
}

func (s *site) readSnapshot(d store.Snapshot) ([]byte, bool) {
	return s.readAll(volume.Op{Kind: volume.ReadSnapshot, File: d.File, Gen: d.Gen, Name: d.Name})
}

func (s *site) expect(file string, want []byte) {
	s.t.Helper()
	if got := s.read(file); !bytes.Equal(got, want) || len(want) == 0 {
		s.t.Errorf("%s: %s has %d bytes, which differ from the %d expected", s.name, file, len(got), len(want))
	}
}

// expectCopy compares a guest's newest copy with its source.
func (w *world) expectCopy(guest string) {
	w.t.Helper()
	w.far.awaitCopies(guest)
	for _, d := range newest(w.far.points(volume.CopyPrefix, guest)).disks {
		data, _ := w.far.readSnapshot(d)
		w.office.expect(string(d.Path), data)
	}
}

// expectTraffic fails unless the link delivers between least and most bytes during an action.
func (w *world) expectTraffic(what string, least, most int, action func()) {
	w.t.Helper()
	before := w.delivered()
	action()
	if sent := w.delivered() - before; sent < least || sent > most {
		w.t.Errorf("%s: %d bytes were sent, want %d to %d", what, sent, least, most)
	}
}

// noise returns bytes that cannot be compressed.
func noise(seed uint64, n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)}).Read(b) // it cannot fail
	return b
}

func rawDisk(guest string, n int) string {
	return fmt.Sprintf("images/%s/vm-%[1]s-disk-%d.raw", guest, n)
}
