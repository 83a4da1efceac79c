package mirror

import (
	"context"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"path"
	"slices"
	"sync"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/timing"
	"trinas/replica/volume"
	"trinas/test/seeds"
)

// Goal: every copy that is listed equals, byte for byte, a state that its guest had at or after the
// copy's time, and the status never claims a newer one. Method: guests write, discard, resize, roll
// back and replace their disks, while both clusters suffer crashes, cut links, changes of primary and
// full disks, and other guests come, go and move (tenants). Then the clocks jump, the guests move to the
// far site, and the same happens on the way back.
func TestMirror_UnderFaults(t *testing.T) {
	t.Parallel()
	faults := 10
	if testing.Short() {
		faults = 3
	}
	for _, seed := range seeds.List(t, 1, 1) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			simulate(t, layout{seed: seed, officeNodes: 3, farNodes: 3, bytesPerSecond: mib / 2, proxmox: true}, func(w *world) { w.runFaults(seed, faults) })
		})
	}
}

const modelDisks = 2

// model is a guest that remembers all states of its disks.
type model struct {
	id    string
	rng   *rand.Rand
	disks [modelDisks][]byte
	saved *[modelDisks][]byte // at its snapshot

	mu     sync.Mutex
	states []modelState
}

type modelState struct {
	sums  [modelDisks]uint64
	until time.Time // when the next change was acknowledged; zero: not yet
}

var sumSeed = maphash.MakeSeed()

func sumsOf(disks [modelDisks][]byte) (sums [modelDisks]uint64) {
	for n, d := range disks {
		sums[n] = maphash.Bytes(sumSeed, d)
	}
	return sums
}

// change has the volume execute an operation that leads to the given disks.
func (m *model) change(s *site, op volume.Op, disks [modelDisks][]byte) bool {
	m.mu.Lock()
	m.states = append(m.states, modelState{sums: sumsOf(disks)})
	m.mu.Unlock()
	res := s.do(op)
	m.mu.Lock()
	defer m.mu.Unlock()
	if last := len(m.states) - 1; res.Err != volume.OK {
		m.states = m.states[:last]
	} else if m.disks = disks; last > 0 {
		m.states[last-1].until = time.Now()
	}
	return res.Err == volume.OK
}

// had reports whether the guest had a state at or after a time.
func (m *model) had(sums [modelDisks]uint64, since time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.states, func(s modelState) bool { return s.sums == sums && (s.until.IsZero() || !s.until.Before(since)) })
}

func resized(data []byte, size int) []byte {
	out := make([]byte, size)
	copy(out, data)
	return out
}

func (m *model) step(s *site) {
	n, next := m.rng.IntN(modelDisks), m.disks
	f, size := s.find(rawDisk(m.id, n)), len(next[n])
	op, all := volume.Op{File: f.File, Gen: f.Gen}, volume.Op{Name: "user"}
	for n := range modelDisks {
		f := s.find(rawDisk(m.id, n))
		all.Files = append(all.Files, volume.FileRef{File: f.File, Gen: f.Gen})
	}
	switch choice := m.rng.IntN(100); {
	case choice < 75:
		op.Kind, op.Offset = volume.Write, m.rng.Uint64N(3*mib)
		if op.Data = noise(m.rng.Uint64(), 1+m.rng.IntN(20000)); choice < 8 {
			op.Data = noise(m.rng.Uint64(), mib)
		} else if choice < 14 {
			clear(op.Data)
		}
		next[n] = resized(next[n], max(size, int(op.Offset)+len(op.Data)))
		copy(next[n][op.Offset:], op.Data)
	case choice < 83 && size >= 4096:
		op.Kind, op.Offset = volume.Deallocate, uint64(m.rng.IntN(size/4096)*4096)
		op.Count = uint32(min(size-int(op.Offset), (1+m.rng.IntN(400))*4096))
		next[n] = slices.Clone(next[n])
		clear(next[n][op.Offset:][:op.Count])
	case choice < 90:
		op.Kind, op.Set.Size = volume.SetAttr, new(m.rng.Uint64N(4*mib))
		next[n] = resized(next[n], int(*op.Set.Size))
	case choice < 94 && m.saved != nil:
		op, next = all, *m.saved
		op.Kind = volume.Rollback
	case choice < 98:
		all.Kind, m.saved = volume.DeleteSnapshot, nil
		s.do(all)
		if all.Kind = volume.Snapshot; s.do(all).Err == volume.OK {
			m.saved = new(m.disks)
		}
		return
	default:
		m.replace(s, n)
		return
	}
	m.change(s, op, next)
}

// replace returns a disk a new file, which shares no layer with the old one, and has part of its content.
func (m *model) replace(s *site, n int) {
	temp, next := s.find("temp/"+m.id+".new"), m.disks
	next[n] = next[n][:min(len(next[n]), mib)]
	if s.do(volume.Op{Kind: volume.Write, File: temp.File, Gen: temp.Gen, Data: next[n]}).Err == volume.OK {
		from, to := s.find("temp"), s.find(path.Dir(rawDisk(m.id, n)))
		m.change(s, volume.Op{Kind: volume.Rename, File: from.File, Gen: from.Gen, Name: m.id + ".new",
			File2: to.File, Gen2: to.Gen, Name2: path.Base(rawDisk(m.id, n))}, next)
	}
	s.remove("temp/" + m.id + ".new")
}

// checker compares a mirror's copies with the models.
type checker struct {
	*site
	models map[string]*model
	sums   map[string][modelDisks]uint64 // of the copies that were checked
}

// check does nothing while the mirror cannot answer.
func (c *checker) check() {
	ctx, cancel := context.WithTimeout(c.t.Context(), 10*time.Second)
	defer cancel()
	status, _ := c.service().Mirrors(ctx)
	for _, g := range status.Mirrors[0].Guests {
		if c.models[g.Guest] == nil {
			continue
		}
		copies, err := c.pair().points(ctx, volume.CopyPrefix, g.Guest)
		for _, p := range copies {
			c.checkCopy(p)
		}
		if sums, checked := c.sums[newest(copies).id]; err == nil && checked && !c.models[g.Guest].had(sums, g.AsOf) {
			c.t.Errorf("%s is said to be as of %s, and is older", newest(copies).id, g.AsOf)
		}
	}
}

func (c *checker) checkCopy(p point) {
	if _, checked := c.sums[p.id]; checked {
		return
	}
	var disks [modelDisks][]byte
	for n := range disks {
		d, exists := p.disk(rawDisk(p.guest, n)), false
		if d == nil {
			c.t.Errorf("%s lacks disk %d", p.id, n)
			return
		}
		if disks[n], exists = c.readSnapshot(*d); !exists {
			return // it has expired
		}
	}
	if c.sums[p.id] = sumsOf(disks); !c.models[p.guest].had(c.sums[p.id], p.time) {
		c.t.Errorf("%s has no state that its guest had since %s", p.id, p.time)
	}
}

// fault lasts up to 40 s.
func (w *world) fault(rng *rand.Rand) {
	s := []*site{w.office, w.far}[rng.IntN(2)]
	id, length := s.Primary(s.vol), time.Duration(rng.IntN(40000))*time.Millisecond
	wait := func() { time.Sleep(length) }
	switch rng.IntN(8) {
	case 0:
		s.crash(wait, id)
	case 1:
		s.crash(wait, id%3+1)
	case 2:
		s.crash(wait, 1, 2, 3)
	case 3:
		s.Net.Isolate(id)
		wait()
		s.Net.Rejoin(id)
	case 4:
		ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
		defer cancel()
		_ = s.Node(id).Transfer(ctx, "vms", fmt.Sprint("node", id%3+1)) // that replica may be catching up
	case 5:
		w.setCut(true)
		wait()
		w.setCut(false)
	case 6:
		w.reset()
	case 7:
		s.SetDisksFull(true)
		wait()
		s.SetDisksFull(false)
	}
}

// endure runs the guests at one site and injects faults. It then hands the guests over to the other site.
func (w *world) endure(source, mirror *site, models map[string]*model, rng *rand.Rand, faults int, others *tenants) {
	c := &checker{site: mirror, models: models, sums: map[string][modelDisks]uint64{}}
	_, err := mirror.service().ChangeMirror(w.t.Context(), source.name, control.MirrorChange{EverySec: new(int64(5))})
	mirror.must(err)
	ctx, stop := context.WithCancel(w.t.Context())
	var running sync.WaitGroup
	for _, m := range models {
		running.Go(func() {
			for timing.Sleep(ctx, time.Duration(m.rng.ExpFloat64()*float64(1500*time.Millisecond))) == nil {
				m.step(source)
			}
		})
	}
	running.Go(func() {
		for timing.Sleep(ctx, 3*time.Second) == nil {
			c.check()
		}
	})
	for range faults {
		others.step()
		time.Sleep(time.Duration(5000+rng.IntN(20000)) * time.Millisecond)
		w.fault(rng)
	}
	stop()
	running.Wait()
	time.Sleep(10 * time.Second)
	mirror.awaitCopies("100", "101")
	for id, m := range models {
		// A copy under a wrong clock must not pass for the last one.
		mirror.ahead.Store(int64(time.Duration(rng.IntN(3)-1) * 400 * 24 * time.Hour))
		source.ahead.Store(int64(time.Duration(rng.IntN(3)-1) * 400 * 24 * time.Hour))
		time.Sleep(15 * time.Second)
		mirror.ahead.Store(0)
		source.ahead.Store(0)
		m.step(source)
		if state := mirror.job(mirror.service().HandOver, source.name, id); len(state.Guests) != 1 || state.Guests[0].Error != "" {
			w.t.Fatalf("the handover of %s: %+v", id, state)
		}
		mirror.mustRestore(control.RestoreRequest{Guest: id})
		var disks [modelDisks][]byte
		for n := range disks {
			disks[n] = mirror.read(rawDisk(id, n))
		}
		if m.saved = nil; sumsOf(disks) != sumsOf(m.disks) {
			w.t.Errorf("guest %s has lost writes on its way to %s", id, mirror.name)
		}
	}
	others.check()
	if c.check(); len(c.sums) < len(models)+faults/2 {
		w.t.Errorf("only %d copies were made", len(c.sums))
	}
	w.t.Logf("%d copies at %s equal their source", len(c.sums), mirror.name)
}

func (w *world) runFaults(seed uint64, faults int) {
	rng, models := rand.New(rand.NewPCG(seed, 38)), map[string]*model{}
	for _, id := range []string{"100", "101"} {
		models[id] = &model{id: id, rng: rand.New(rand.NewPCG(seed, rng.Uint64())), states: []modelState{{sums: sumsOf([modelDisks][]byte{})}}}
		for n := range modelDisks {
			w.office.find(rawDisk(id, n))
		}
	}
	w.far.mirror(w.office, control.OfferRequest{}, "last=4")
	w.endure(w.office, w.far, models, rng, faults, newTenants(w, rng))
	w.office.mirror(w.far, control.OfferRequest{Back: "office"}, "last=4")
	w.endure(w.far, w.office, models, rng, faults/2, nil)
}
