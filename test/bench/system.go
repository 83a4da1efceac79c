package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
	"trinas/nfsgw/drive"
	"trinas/test/lab"
)

// system is block storage with three copies, which fio uses through that system's own protocol.
type system struct {
	name string
	host *lab.Host // fio runs here
	env  []string  // for fio
	pids func() []int
	// onSecondary makes prepare put the primary of trinas on the second node, and not on the first.
	onSecondary bool

	// create makes an empty image, and returns the options with which a fio job opens it.
	create func(ctx context.Context, image string, sizeBytes int64) ([]string, error)
	remove func(ctx context.Context, image string) error
	// qemuURL returns the name by which QEMU opens an image.
	qemuURL func(image string) string
	// cachedURL replaces it for a disk with cache=writeback.
	cachedURL func(image string) string
	// prepare is called before each run. If cold is set, none of the images' data may be cached
	// afterwards. Metadata may stay in memory.
	prepare func(ctx context.Context, cold bool) error
}

// startTrinas forms the lab's agents into a cluster. fio uses NBD, on the primary's node.
func startTrinas(ctx context.Context, l *lab.Lab, name string) (*system, error) {
	cluster, err := startCluster(ctx, l)
	if err != nil {
		return nil, err
	}
	return trinasAt(l, cluster, l.Nodes[0], name), nil
}

// trinasAt returns the cluster as the guests of one node see it.
func trinasAt(l *lab.Lab, cluster *server, node *lab.Node, name string) *system {
	s := &system{name: name, host: node.Host, pids: cluster.pids}
	s.qemuURL = func(image string) string {
		return nbdURL(control.Disk{Export: volume + "/" + image, Socket: node.DiskSocket()})
	}
	s.cachedURL = func(image string) string {
		return nbdURL(control.Disk{Export: drive.WriteBackPrefix + volume + "/" + image, Socket: node.DiskSocket()})
	}
	s.create = func(ctx context.Context, image string, sizeBytes int64) ([]string, error) {
		agent := control.NewClient(node.Socket())
		defer agent.Close()
		if err := cluster.of(image).allocate(ctx, sizeBytes); err != nil {
			return nil, err
		}
		if err := agent.Activate(ctx, volume, image, 0); err != nil {
			return nil, err
		}
		disk, err := agent.Disk(ctx, volume, image)
		return []string{"--ioengine=nbd", "--uri=" + nbdURL(disk)}, err
	}
	s.remove = func(ctx context.Context, image string) error {
		if _, err := node.CLI(ctx, "image", "deactivate", volume, image); err != nil {
			return err
		}
		return cluster.of(image).allocate(ctx, 0)
	}
	s.prepare = func(ctx context.Context, cold bool) error {
		if cold {
			for _, n := range l.Nodes {
				if err := evictObjects(n.DataDir()); err != nil {
					return err
				}
			}
		}
		if s.onSecondary {
			return l.SetPrimary(ctx, volume, l.Nodes[1])
		}
		return cluster.ready(ctx)
	}
	return s
}

// evictObjects drops the images' data below a data directory from the page cache.
func evictObjects(dataDir string) error {
	return filepath.WalkDir(dataDir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() && strings.Contains(path, "/objects/") {
			var f *os.File
			if f, err = os.Open(path); err == nil {
				err = errors.Join(unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED), f.Close())
			}
		}
		if errors.Is(err, fs.ErrNotExist) { // the agent has just removed it
			return nil
		}
		return err
	})
}

//go:embed ceph.sh
var cephScript string

// startCeph starts Ceph on the lab's disk, with room for capacityBytes. It ends with the lab.
func startCeph(ctx context.Context, l *lab.Lab, capacityBytes int64) (*system, error) {
	host, _, err := l.AddHost(ctx, "ceph")
	if err != nil {
		return nil, err
	}
	return startCephOn(ctx, host, filepath.Join(l.Dir, "ceph"), capacityBytes)
}

// startCephOn runs ceph.sh on a host, with its optional arguments.
func startCephOn(ctx context.Context, host *lab.Host, dir string, capacityBytes int64, more ...string) (*system, error) {
	if _, err := host.Output(ctx, "sh", append([]string{"-c", cephScript, "sh", dir, strconv.FormatInt(capacityBytes>>20, 10)}, more...)...); err != nil {
		return nil, fmt.Errorf("start Ceph: %w", err)
	}
	listed, err := os.ReadFile(filepath.Join(dir, "pids"))
	if err != nil {
		return nil, err
	}
	var pids []int
	for field := range strings.FieldsSeq(string(listed)) {
		pid, err := strconv.Atoi(field)
		if err != nil {
			return nil, fmt.Errorf("pids of Ceph: %w", err)
		}
		pids = append(pids, pid)
	}
	s := &system{name: "Ceph", host: host, env: []string{"CEPH_CONF=" + filepath.Join(dir, "ceph.conf")}, pids: func() []int { return pids }}
	s.create = func(ctx context.Context, image string, sizeBytes int64) ([]string, error) {
		_, err := s.output(ctx, "rbd", "create", image, "--size", fmt.Sprint(sizeBytes>>20, "M"))
		return []string{"--ioengine=rbd", "--pool=rbd", "--rbdname=" + image}, err
	}
	s.qemuURL = func(image string) string { return "rbd:rbd/" + image }
	// The cache would wait for the first flush, which a real guest sends while it boots.
	s.cachedURL = func(image string) string { return s.qemuURL(image) + ":rbd_cache_writethrough_until_flush=false" }
	s.remove = func(ctx context.Context, image string) error {
		_, err := s.output(ctx, "rbd", "remove", "--no-progress", image)
		return err
	}
	// By default an OSD caches the data that it reads, but not the data that it writes. A write
	// removes the old data from the cache.
	caching := true
	s.prepare = func(ctx context.Context, cold bool) error {
		if caching == !cold {
			return nil
		}
		caching = !cold
		_, err := s.output(ctx, "ceph", "tell", "osd.*", "config", "set", "bluestore_default_buffered_read", strconv.FormatBool(caching))
		if err == nil && cold {
			_, err = s.output(ctx, "ceph", "tell", "osd.*", "cache", "drop")
		}
		return err
	}
	return s, nil
}

// output runs a client program of the system.
func (s *system) output(ctx context.Context, command ...string) ([]byte, error) {
	out, err := s.host.Output(ctx, "env", append(append([]string{}, s.env...), command...)...)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.name, err)
	}
	return out, nil
}

// residentBytes returns the memory of the system's daemons, without the page cache.
func (s *system) residentBytes() (sum int64, err error) {
	for _, pid := range s.pids() {
		now, _, err := lab.Memory(pid)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", s.name, err)
		}
		sum += now
	}
	return sum, nil
}

// nbdURL is the name by which QEMU opens an active image.
func nbdURL(disk control.Disk) string { return "nbd+unix:///" + disk.Export + "?socket=" + disk.Socket }
