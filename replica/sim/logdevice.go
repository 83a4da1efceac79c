package sim

import (
	"trinas/replica"
	"trinas/replica/disk"
)

// dataDir opens the data directory for one run of the node.
func (m *machine) dataDir() disk.FS {
	own := m.disk.FS()
	dir := mountedFS{".", func() disk.FS {
		if cover := m.cover.Load(); cover != nil {
			return *cover
		}
		return own
	}}
	return withLogDisk{dir, logDir{dir.Sub(replica.LogDir), &m.trouble}}
}

// SetLogsFull takes away the free space of the nodes' log devices, or returns it.
func (c *Cluster) SetLogsFull(full bool, ids ...uint64) {
	for _, id := range ids {
		c.nodes[id-1].trouble.set(func(t *trouble) { t.logFull = full })
	}
}

// withLogDisk is a data directory with another file system mounted at log/.
type withLogDisk struct {
	disk.FS
	log disk.FS
}

func (d withLogDisk) Sub(dir string) disk.FS {
	if dir == replica.LogDir {
		return d.log
	}
	return d.FS.Sub(dir)
}

// logDir is log/ on the data disk, so that crashes, damage and rescues include it. While
// trouble.logFull is set, it reports another device that has no free space. That one copies on write,
// or the log would continue in its spare segments.
type logDir struct {
	disk.FS
	trouble *trouble
}

func (d logDir) Space() (disk.Space, error) {
	space, err := d.FS.Space()
	d.trouble.mu.Lock()
	defer d.trouble.mu.Unlock()
	if d.trouble.logFull {
		space.Device, space.FreeBytes, space.CopyOnWrite = ^space.Device, 0, true
	}
	return space, err
}
