package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
	"trinas/test/lab/blockdev"
)

// portRate is so low that the ports limit a resync, and not two cores.
const portRate = "250mbit"

var (
	consumerSSD = blockdev.Model{Flush: 5 * time.Millisecond, Volatile: true}
	hardDisk    = blockdev.Model{Flush: 8 * time.Millisecond, Seek: 8 * time.Millisecond, BadSector: 7 * time.Second, Volatile: true}
)

// nodeDisk is a modelled disk of a node, with ext4.
type nodeDisk struct {
	*blockdev.Device
	dir   string // its mount point
	model blockdev.Model
}

func poolDir(n *lab.Node) string { return filepath.Join(n.Dir, slowPool) }

// equipNodes shapes the ports, and gives each node a data disk. Those that hold the office's data get a hard disk too.
func (s *soak) equipNodes(ctx context.Context) error {
	s.disks = map[*lab.Node][]*nodeDisk{}
	for i, n := range s.lab.Nodes {
		disks := []*nodeDisk{{dir: n.DataDir(), model: consumerSSD}}
		if i < s.dataNodes() {
			disks = append(disks, &nodeDisk{dir: poolDir(n), model: hardDisk})
		}
		for _, d := range disks {
			var err error
			if d.Device, err = blockdev.Open(ctx, d.dir+"-device", s.diskBytes()); err != nil {
				return err
			}
			s.disks[n] = append(s.disks[n], d)
			if err := d.format(ctx); err != nil {
				return err
			}
		}
	}
	return s.lab.SetRate(ctx, portRate)
}

// releaseDisks must follow the end of the agents.
func (s *soak) releaseDisks() (err error) {
	for _, disks := range s.disks {
		for _, d := range disks {
			_ = unix.Unmount(d.dir, 0) // after a failure, it may not be mounted
			err = errors.Join(err, d.Close())
		}
	}
	return err
}

// format creates an empty file system, and mounts it.
func (d *nodeDisk) format(ctx context.Context) error {
	d.SetModel(blockdev.Model{})
	out, err := exec.CommandContext(ctx, "mkfs.ext4", "-q", "-F", "-b", "4096", "-N", "65536", "-E", "lazy_itable_init=0", d.Path).CombinedOutput()
	if err != nil {
		return fmt.Errorf("mkfs.ext4 for %s: %w: %s", d.dir, err, out)
	}
	d.SetModel(d.model)
	return errors.Join(os.MkdirAll(d.dir, 0o700), d.mount(), os.Chmod(d.dir, 0o700))
}

func (d *nodeDisk) mount() error {
	if err := unix.Mount(d.Path, d.dir, "ext4", 0, "discard"); err != nil {
		return fmt.Errorf("mount %s at %s: %w", d.Path, d.dir, err)
	}
	return nil
}

// cyclePower loses the disk's page cache and a part of its write cache, and leaves it unmounted. The old mount is
// only detached, because other processes have it in their namespaces.
func (d *nodeDisk) cyclePower(ctx context.Context, random *rand.Rand) error {
	return errors.Join(d.CutPower(random), unix.Unmount(d.dir, unix.MNT_DETACH), d.PowerOn(ctx))
}

// sync writes the file system's page cache to the disk.
func (d *nodeDisk) sync() error {
	dir, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Syncfs(int(dir.Fd()))
}
