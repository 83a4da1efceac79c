package pool

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskerrors"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/env"
)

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
	// StuckAfter is how long a disk may take for a probe, before it counts as stalled.
	StuckAfter time.Duration
	// PeerTime is diskhealth.Disk.PeerTime for the pool of that name.
	PeerTime func(ctx context.Context, pool string) (longest time.Duration, ok bool)
	// DataDiskErrors counts the read errors of the default pool.
	DataDiskErrors *diskerrors.Counter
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
	s.Default().ReadErrors = cmp.Or(c.DataDiskErrors, s.Default().ReadErrors)
	return s
}

func (s *Set) newPool(name string, d *Dir) *Pool {
	p := &Pool{Name: name, Buffer: group.NewBuffer(), SpareBuffers: group.NewSpareBuffers(),
		ReadErrors: &diskerrors.Counter{}, Health: diskhealth.NewMonitor()}
	p.ctx, p.remove = context.WithCancel(s.Context())
	p.attach(nil, d)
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
	s.Go(s.keepAttached)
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
		if g.pin, err = diskhealth.NewPin(parent.Sub(place.Dir)); err != nil {
			return err
		}
		return g.probe()
	})
	if err != nil {
		g.fail(err)
		return d
	}
	d.FS = disk.RetryOnEMFILE(guardedFS{g, g.pin.FS()}, s.CloseIdle, s.Closing())
	return d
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
