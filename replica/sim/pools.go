package sim

import (
	"context"
	"fmt"
	"path"
	"strings"
	"sync"
	"time"

	"trinas/replica/disk"
)

// poolDisk is a further disk of a machine.
type poolDisk struct {
	*disk.Mem
	trouble trouble
	resets  int // guarded by mountPoints.mu
}

// mountPoints are the directories of a machine's pools.
type mountPoints struct {
	mu      sync.Mutex
	mounted map[string]*poolDisk // by path; nil while nothing is mounted there
	all     []*poolDisk          // including those that were unmounted
}

// PoolPath returns the mount point of a pool's disk, which is the same on all machines.
func PoolPath(pool string) string { return "/srv/" + pool }

// AddPool mounts a new disk on a node, and adds it as a pool.
func (c *Cluster) AddPool(id uint64, pool string) {
	c.t.Helper()
	c.mount(id, pool, c.newPoolDisk(id))
	if err := c.Node(id).AddPool(context.Background(), pool, PoolPath(pool)); err != nil {
		c.t.Fatalf("add pool %s on node %d: %v", pool, id, err)
	}
}

func (c *Cluster) newPoolDisk(id uint64) *poolDisk {
	m := &c.nodes[id-1].mounts
	m.mu.Lock()
	defer m.mu.Unlock()
	number := 100*int(id) + len(m.all)
	d := &poolDisk{Mem: disk.NewMem(c.seed<<16 + uint64(number))}
	d.SetZFSReplay(c.nodes[id-1].onZFS)
	c.nodes[id-1].trouble.set(func(t *trouble) { d.trouble.indirectWrite = t.indirectWrite })
	d.OnOp(func(op, name string, off, n int64) error {
		_, name, _ = strings.Cut(name, "/") // the pool's subdirectory, whose name is random
		c.digest.add(number, time.Since(c.start), op, name, off, n)
		return d.trouble.hook(op, name, off, n)
	})
	m.all = append(m.all, d)
	return d
}

// mount puts a disk at a pool's mount point, and returns the one that was there. nil stands for no disk.
// Files that are open stay usable, as after umount --lazy.
func (c *Cluster) mount(id uint64, pool string, d *poolDisk) (before *poolDisk) {
	m := &c.nodes[id-1].mounts
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mounted == nil {
		m.mounted = map[string]*poolDisk{}
	}
	before, m.mounted[PoolPath(pool)] = m.mounted[PoolPath(pool)], d
	return before
}

// mountedAt returns the disk at a pool's mount point, or nil.
func (c *Cluster) mountedAt(id uint64, pool string) *poolDisk {
	m := &c.nodes[id-1].mounts
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mounted[PoolPath(pool)]
}

// resetDisk cuts the power of one disk of a running node. Its open files are useless afterwards.
func (c *Cluster) resetDisk(id uint64, d *poolDisk) {
	m := &c.nodes[id-1].mounts
	m.mu.Lock()
	defer m.mu.Unlock()
	d.Crash()
	d.resets++
}

// disks returns all further disks that a machine has ever had.
func (m *mountPoints) disks() []*poolDisk {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all
}

// openPool returns replica.Options.OpenPool for one run of the node. An empty mount point is a directory
// of the system disk.
func (m *machine) openPool() func(path string) (disk.FS, error) {
	type mount struct {
		disk   *poolDisk
		resets int
	}
	system, ofRun := m.systemDisk.FS(), map[mount]disk.FS{}
	for _, d := range m.mounts.disks() {
		ofRun[mount{d, d.resets}] = d.FS() // a crash ends it
	}
	return func(path string) (disk.FS, error) {
		if !strings.HasPrefix(path, PoolPath("")) {
			return nil, fmt.Errorf("%s does not exist", path)
		}
		empty := system.Sub(path[1:])
		return mountedFS{".", func() disk.FS {
			m.mounts.mu.Lock()
			defer m.mounts.mu.Unlock()
			d := m.mounts.mounted[path]
			if d == nil {
				return empty
			}
			now := mount{d, d.resets}
			if ofRun[now] == nil {
				ofRun[now] = d.FS()
			}
			return ofRun[now]
		}}, empty.MkdirAll(".")
	}
}

// mountedFS looks up each name on the disk that is mounted at that moment, as the kernel does.
type mountedFS struct {
	dir     string
	mounted func() disk.FS
}

func (d mountedFS) now() disk.FS                        { return d.mounted().Sub(d.dir) }
func (d mountedFS) Sub(dir string) disk.FS              { return mountedFS{path.Join(d.dir, dir), d.mounted} }
func (d mountedFS) Stat(name string) (disk.Info, error) { return d.now().Stat(name) }
func (d mountedFS) List(dir string) ([]string, error)   { return d.now().List(dir) }
func (d mountedFS) MkdirAll(dir string) error           { return d.now().MkdirAll(dir) }
func (d mountedFS) Rename(from, to string) error        { return d.now().Rename(from, to) }
func (d mountedFS) Remove(name string) error            { return d.now().Remove(name) }
func (d mountedFS) RemoveAll(name string) error         { return d.now().RemoveAll(name) }
func (d mountedFS) SyncDir(dir string) error            { return d.now().SyncDir(dir) }
func (d mountedFS) Space() (disk.Space, error)          { return d.now().Space() }
func (d mountedFS) Path(name string) string             { return d.now().Path(name) }

func (d mountedFS) Open(name string, mode disk.Mode) (disk.File, error) {
	return d.now().Open(name, mode)
}

// UnmountPool takes a pool's disk away from a node, until mount is called.
func (c *Cluster) UnmountPool(id uint64, pool string) (mount func()) {
	d := c.mount(id, pool, nil)
	return func() { c.mount(id, pool, d) }
}
