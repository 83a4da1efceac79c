// Command disks is what the host runs of scenario disks: QEMU guests have their disks from the node's agent over NBD, with the options
// that Proxmox gives QEMU. Four workers in each guest write, read, flush and discard all the while; what has to be on the disk follows
// from how often each was told that a step is done (work.go). In the end, and in between, it is compared byte by byte.
//
//  1. A guest moves from a file to NBD, and from node to node. It moves live, in the midst of much work. Snapshots of it have
//     what was acknowledged, and it is rolled back to one.
//  2. Its node's agent is killed, stopped and started, and the primary is killed: the guest has no error, only a pause.
//  3. It deletes files and runs fstrim: the volume's used space falls on every node.
//  4. Its disk grows, and it uses the new part.
//  5. QEMU's jobs copy the disk to others, and have the guest go on there and come back.
//  6. The same outages with an iothread, and with a disk without a write cache, whose every write is a flush too (FUA).
//  7. Its node is cut off, and it is started elsewhere: the old guest changes nothing any more.
//
// QEMU's NBD client knows no aio setting, and nothing of cache but whether there is a write cache.
//
// It must never report a check that it did not make, nor a figure that it did not measure.
package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"trinas/agent/control"
	"trinas/test/e2e/ask"
	"trinas/test/lab"
	"trinas/test/lab/vm"
)

const (
	waitTimeout = 90 * time.Second // for anything that is waited for
	enough      = 10               // steps of each worker that show that it goes on
)

type node struct {
	ask.Node
	agent *control.Client
}

func (n *node) host() *lab.Host { return &lab.Host{Name: n.Name, NS: n.Namespace} }

// scenario is one run.
type scenario struct {
	ctx      context.Context
	dir      string
	volume   string
	nodes    []*node
	runner   *ask.Runner
	image    *vm.Image
	copies   int
	boots    uint64
	machines int
}

func main() {
	if os.Getpid() == 1 {
		inside()
	}
	if err := run(); err != nil {
		checks.Report("scenario", err)
	}
	if checks.Failed {
		os.Exit(1)
	}
}

func run() error {
	s := &scenario{volume: os.Getenv("VOLUME"), runner: ask.Here()}
	nodes, err := ask.Nodes()
	if err != nil {
		return err
	}
	for _, n := range nodes {
		s.nodes = append(s.nodes, &node{n, control.NewClient(n.Socket)})
	}
	var cancel context.CancelFunc
	s.ctx, cancel = context.WithCancel(context.Background())
	defer cancel()
	self, err := os.Executable()
	if err == nil {
		s.dir, err = os.Getwd()
	}
	if err != nil {
		return err
	}
	if s.image, err = vm.Make(os.Getenv("KERNEL"), self, s.dir, "virtio_mmio", "virtio_pci", "virtio_blk"); err != nil {
		return err
	}
	return s.play()
}

// path is that of a disk on the volume.
func path(disk string) string { return "images/100/" + disk + ".raw" }

// url is a disk by QEMU's own NFS client.
func (s *scenario) url(n *node, disk string) string { return n.host().URL("/"+s.volume, path(disk)) }

// uri is a disk over NBD, for programs.
func (s *scenario) uri(n *node, disk string) (string, error) {
	d, err := n.agent.Disk(s.ctx, s.volume, path(disk))
	return "nbd+unix:///" + d.Export + "?socket=" + d.Socket, err
}

func (s *scenario) create(disk string, size int) error {
	n := s.nodes[0]
	_, err := n.host().Output(s.ctx, "qemu-img", "create", "-q", "-f", "raw", s.url(n, disk), strconv.Itoa(size))
	return err
}

func (s *scenario) activate(n *node, disks ...string) error {
	for _, d := range disks {
		if err := n.agent.Activate(s.ctx, s.volume, path(d), waitTimeout); err != nil {
			return err
		}
	}
	return nil
}

func (s *scenario) deactivate(n *node, disks ...string) error {
	for _, d := range disks {
		if err := n.agent.Deactivate(s.ctx, s.volume, path(d), waitTimeout); err != nil {
			return err
		}
	}
	return nil
}

// copy gives the name of a local file with what a disk holds, read over NBD through a node.
func (s *scenario) copy(n *node, disk string) (string, error) {
	uri, err := s.uri(n, disk)
	if err != nil {
		return "", err
	}
	s.copies++
	copied := filepath.Join(s.dir, fmt.Sprintf("copy%d.raw", s.copies))
	return copied, n.host().Convert(s.ctx, uri, copied)
}

// formatted makes a disk with an empty ext4.
func (s *scenario) formatted(disk string, size int64) error {
	local := filepath.Join(s.dir, disk)
	if err := os.WriteFile(local, nil, 0o600); err != nil {
		return err
	}
	if err := os.Truncate(local, size); err != nil {
		return err
	}
	if out, err := exec.CommandContext(s.ctx, "mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", local).CombinedOutput(); err != nil {
		return fmt.Errorf("mkfs.ext4: %w: %s", err, out)
	}
	return s.nodes[0].host().Convert(s.ctx, local, s.url(s.nodes[0], disk))
}

var checks ask.Checks
