package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
	"trinas/test/lab/blockdev"
)

// siteDeviceBytes is the size of each node's device. It is a sparse file, which is never synced.
const siteDeviceBytes = 12 << 30

// site is one system on its nodes, each with its own port and its own device.
type site struct {
	lab     *lab.Lab
	devices []*blockdev.Device
	mounts  []string
	tmpfs   string    // a directory for the write caches
	guests  []*system // the system as each node with data sees it
	created int       // images so far
}

// siteKind says what runs on a site.
type siteKind struct {
	name    string
	binary  string // of trinas; "": Ceph
	witness bool
	local   bool // plain files on one node, in place of trinas or Ceph
}

// open starts the system. The caller must call close, also after an error.
func (s *site) open(ctx context.Context, set settings, kind siteKind, number int) (err error) {
	nodes := 3
	if kind.local {
		nodes = 1
	}
	if s.tmpfs, err = os.MkdirTemp("/dev/shm", "trinas-bench-"); err != nil {
		return err
	}
	s.lab, err = lab.Open(ctx, lab.Options{Binary: cmp.Or(kind.binary, set.binary), Dir: set.dir, Nodes: nodes, Name: fmt.Sprint("o", number),
		Witness: kind.witness, RuntimeDir: s.tmpfs})
	if err != nil {
		return err
	}
	for _, n := range s.lab.Nodes {
		d, err := blockdev.Open(ctx, filepath.Join(n.Dir, "device"), siteDeviceBytes)
		if err != nil {
			return err
		}
		s.devices = append(s.devices, d)
	}
	if kind.local {
		return s.startLocal(ctx, kind.name)
	}
	if kind.binary == "" {
		return s.startCeph(ctx)
	}
	return s.startTrinas(ctx, kind.name)
}

// mountDevices puts each node's data directory on its device.
func (s *site) mountDevices(ctx context.Context) error {
	for i, n := range s.lab.Nodes {
		device := s.devices[i].Path
		if out, err := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-b", "4096", "-N", "65536", "-E", "nodiscard,lazy_itable_init=0", device).CombinedOutput(); err != nil {
			return fmt.Errorf("mkfs.ext4 %s: %w: %s", device, err, out)
		}
		if err := errors.Join(os.MkdirAll(n.DataDir(), 0o700), unix.Mount(device, n.DataDir(), "ext4", 0, "")); err != nil {
			return fmt.Errorf("mount %s: %w", device, err)
		}
		s.mounts = append(s.mounts, n.DataDir())
		if err := os.Chmod(n.DataDir(), 0o700); err != nil {
			return err
		}
	}
	return nil
}

func (s *site) startLocal(ctx context.Context, name string) error {
	node := s.lab.Nodes[0]
	local := &system{name: name, host: node.Host, prepare: func(context.Context, bool) error { return nil }}
	local.qemuURL = func(image string) string { return filepath.Join(node.DataDir(), image) }
	local.cachedURL = local.qemuURL
	local.create = func(ctx context.Context, image string, sizeBytes int64) ([]string, error) {
		_, err := local.output(ctx, "truncate", "-s", fmt.Sprint(sizeBytes), local.qemuURL(image))
		return []string{"--direct=1", "--filename=" + local.qemuURL(image)}, err
	}
	local.remove = func(_ context.Context, image string) error { return os.Remove(local.qemuURL(image)) }
	s.guests = []*system{local}
	return s.mountDevices(ctx)
}

func (s *site) startTrinas(ctx context.Context, name string) error {
	if err := s.mountDevices(ctx); err != nil {
		return err
	}
	cluster, err := startCluster(ctx, s.lab)
	for _, n := range s.lab.Servers() {
		if err == nil {
			s.guests = append(s.guests, trinasAt(s.lab, cluster, n, name))
		}
	}
	return err
}

func (s *site) startCeph(ctx context.Context) error {
	first := s.lab.Nodes[0]
	args := []string{first.Addr, lab.Subnet}
	for i, n := range s.lab.Nodes {
		args = append(args, n.NS+":"+s.devices[i].Path)
	}
	ceph, err := startCephOn(ctx, first.Host, filepath.Join(s.lab.Dir, "ceph"), siteDeviceBytes, args...)
	for _, n := range s.lab.Nodes {
		if err == nil {
			at := *ceph
			at.host = n.Host
			s.guests = append(s.guests, &at)
		}
	}
	return err
}

// close removes the site's files, unless keep is set.
func (s *site) close(keep bool) error {
	if s.lab == nil {
		return os.RemoveAll(s.tmpfs)
	}
	s.setModel(blockdev.Model{})
	errs := []error{s.lab.Close(), os.RemoveAll(s.tmpfs)}
	for _, dir := range s.mounts {
		errs = append(errs, unix.Unmount(dir, 0))
	}
	for _, d := range s.devices {
		errs = append(errs, d.Close())
	}
	if err := errors.Join(errs...); err != nil || keep {
		return errors.Join(err, fmt.Errorf("logs are in %s", s.lab.Dir))
	}
	return s.lab.Remove()
}

func (s *site) setModel(m blockdev.Model) {
	for _, d := range s.devices {
		d.SetModel(m)
	}
}

// takeStall returns the longest stall of any device since the previous call.
func (s *site) takeStall() (longest time.Duration) {
	for _, d := range s.devices {
		longest = max(longest, d.TakeStall())
	}
	return longest
}

// newImage creates an empty image for a guest on a node, counted from 0.
func (s *site) newImage(ctx context.Context, node int, sizeBytes int64) (name string, options []string, err error) {
	s.created++
	name = fmt.Sprintf("disk%d.img", s.created)
	options, err = s.guests[node].create(ctx, name, sizeBytes)
	return name, options, err
}

// busiest returns how much the counter of any node has grown at most during do.
func (s *site) busiest(counter func(node int) (int64, error), do func() error) (int64, error) {
	grown := make([]int64, len(s.lab.Nodes))
	add := func(sign int64) (err error) {
		for node := range grown {
			count, failed := counter(node)
			grown[node], err = grown[node]+sign*count, errors.Join(err, failed)
		}
		return err
	}
	err := errors.Join(add(-1), do(), add(1))
	return slices.Max(grown), err
}

func (s *site) sentBytes(node int) (int64, error) { return s.lab.Nodes[node].SentBytes() }

func (s *site) flushes(node int) (int64, error) { return s.devices[node].Flushes(), nil }
