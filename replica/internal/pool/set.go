package pool

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
)

// checkEvery is how often a named pool is checked, or an attempt is made to attach it.
const checkEvery = time.Second

// Config holds what a Set needs from the node.
type Config struct {
	*env.Env
	// Identity returns the node's current identity, which lists its named pools.
	Identity func() *datadir.Identity
	// Save durably replaces that list.
	Save func(context.Context, []datadir.Pool) error
	// OpenDir returns the directory at a path. It may block.
	OpenDir func(path string) (disk.FS, error)
	// CloseIdle is called when the process has run out of file descriptors.
	CloseIdle func()
	// StuckAfter is how long a named pool's disk may take for a synced write.
	StuckAfter time.Duration
}

// Set holds the pools of a node.
type Set struct {
	Config
	pools    atomic.Pointer[[]*Pool] // the default pool first; replaced, and never modified
	changing chan struct{}           // holds one element during a change; not a mutex, because disks may block

	mu   sync.Mutex
	jobs []func(context.Context, *Pool) // see Go
}

// New returns a set that has only the default pool.
func New(c Config) *Set {
	s := &Set{Config: c, changing: make(chan struct{}, 1)}
	s.pools.Store(&[]*Pool{s.newPool(Default, &Dir{FS: c.Disk, path: c.Disk.Path(".")})})
	return s
}

func (s *Set) newPool(name string, d *Dir) *Pool {
	p := &Pool{Name: name, Buffer: group.NewBuffer(), SpareBuffers: group.NewSpareBuffers()}
	p.ctx, p.remove = context.WithCancel(s.Context())
	p.dir.Store(d)
	p.attached()
	return p
}

// Open adds the named pools of the identity, and watches them until the node closes. A pool that cannot be
// attached is no error: it is unavailable. Open takes at most StuckAfter.
func (s *Set) Open(named []datadir.Pool) {
	dirs := make([]*Dir, len(named))
	var all sync.WaitGroup
	for i, place := range named {
		all.Go(func() { dirs[i] = s.openDir(place) })
	}
	all.Wait()
	for i, place := range named {
		s.insert(s.newPool(place.Name, dirs[i]))
	}
	s.Go(s.watch)
}

// openDir attaches a pool's directory. After an error, the result is one that has failed.
func (s *Set) openDir(place datadir.Pool) *Dir {
	g, d := newGuard(place.Name), &Dir{path: place.Path}
	d.guard = g
	err := g.runWithin(s.StuckAfter, func() error {
		parent, err := s.OpenDir(place.Path)
		if err != nil {
			return err
		}
		g.root = parent.Sub(place.Dir)
		return g.probe()
	})
	if err != nil {
		g.fail(err)
		return d
	}
	d.FS = disk.RetryOnEMFILE(guardedFS{g, g.root}, s.CloseIdle, s.Closing())
	return d
}

// watch checks a named pool until ctx ends, and attaches it again after a failure.
func (s *Set) watch(ctx context.Context, p *Pool) {
	if p.IsDefault() {
		return
	}
	var logged error
	check := func(context.Context) {
		_, err := p.Dir()
		if err == nil {
			err = s.check(p.dir.Load().guard)
		} else if logged != nil {
			err = s.reattach(p)
		}
		switch {
		case ctx.Err() != nil:
		case err != nil && logged == nil:
			s.Log.Error("a pool is unavailable, and its replicas are out of service", "event", "pool-failed", "pool", p.Name, "path", p.Path(), "err", err)
		case err == nil && logged != nil:
			s.Log.Info("a pool is available again", "event", "pool-back", "pool", p.Name, "path", p.Path())
		}
		logged = err
	}
	check(ctx)
	env.Repeat(ctx, checkEvery, check)
}

// check returns the failure of an attached pool. It writes only to a disk that has had an error, or is
// busy for longer than a look at its free space takes. So an idle one may spin down.
func (s *Set) check(g *guard) error {
	busy := g.inFlight.Load() > 0
	if busy {
		time.Sleep(10 * time.Millisecond)
	}
	if g.hadError.Swap(false) || busy && g.inFlight.Load() > 0 {
		return g.runWithin(s.StuckAfter, g.probe)
	}
	return g.runWithin(s.StuckAfter, g.checkRoot)
}

// reattach makes one attempt to attach an unavailable pool, and returns the pool's failure.
func (s *Set) reattach(p *Pool) error {
	old := p.dir.Load()
	if place, known := s.placeOf(p.Name); known && old.guard.failure() != nil && old.guard.inFlight.Load() == 0 {
		// Replace may have given the pool another directory meanwhile.
		if d := s.openDir(place); p.dir.CompareAndSwap(old, d) {
			p.attached()
		}
	}
	_, err := p.Dir()
	return err
}

func (s *Set) placeOf(name string) (datadir.Pool, bool) {
	named := s.Identity().Pools
	if i := slices.IndexFunc(named, func(p datadir.Pool) bool { return p.Name == name }); i >= 0 {
		return named[i], true
	}
	return datadir.Pool{}, false
}

// Go runs job in a goroutine of its own for each pool, including those that are added later. Work on
// one disk then never waits for another. ctx ends when the pool is removed or the node closes.
func (s *Set) Go(job func(ctx context.Context, p *Pool)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.jobs = append(s.jobs, job)
	for _, p := range s.List() {
		s.Env.Go(func() { job(p.ctx, p) })
	}
}

// Every is Go for a job that is called once per interval.
func (s *Set) Every(interval time.Duration, job func(context.Context, *Pool)) {
	s.Go(func(ctx context.Context, p *Pool) {
		env.Repeat(ctx, interval, func(ctx context.Context) { job(ctx, p) })
	})
}

func (s *Set) insert(p *Pool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pools.Store(new(append(slices.Clone(s.List()), p)))
	for _, job := range s.jobs {
		s.Env.Go(func() { job(p.ctx, p) })
	}
}

// List returns all pools, the default one first. The caller must not modify the slice.
func (s *Set) List() []*Pool { return *s.pools.Load() }

// Default returns the pool in the data directory.
func (s *Set) Default() *Pool { return s.List()[0] }

// Named returns the pool of that name, or nil.
func (s *Set) Named(name string) *Pool {
	all := s.List()
	if i := slices.IndexFunc(all, func(p *Pool) bool { return p.Name == name }); i >= 0 {
		return all[i]
	}
	return nil
}

// Available yields the pools that can be used now, with their directories.
func (s *Set) Available(yield func(*Pool, *Dir) bool) {
	for _, p := range s.List() {
		if d, err := p.Dir(); err == nil && !yield(p, d) {
			return
		}
	}
}

// Close detaches the named pools, after their replicas have been closed. It waits for abandoned calls,
// because the node may be opened again in the same process.
func (s *Set) Close() {
	for _, p := range s.List()[1:] {
		p.dir.Load().guard.fail(errors.New("the node is stopping"))
		for p.IsBusy() {
			time.Sleep(10 * time.Millisecond)
		}
	}
}
