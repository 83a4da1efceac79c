// Command vm is what the host runs of scenario vm: a QEMU guest, whose disk lies on the volume by QEMU's own
// NFS client, appends a numbered, durable record every 5 ms, and tells the host over its serial line which
// were acknowledged. The same program is the guest's first process (test/lab/records).
//
//  1. It moves live from n1 to n2 to n3 to n1: no number is missing, the downtime is below 300 ms.
//  2. Snapshots are taken of it while it writes: a clone of each has what was acknowledged, without a gap. In the end the disk is rolled back
//     to the last one, and the guest goes on from there.
//  3. n1, the primary, is cut off with QEMU frozen in a write. The guest is started on n2: every
//     acknowledged record is there.
//  4. The cable is back and the old QEMU goes on: each of its writes is refused. With a fence that lets
//     everybody pass (fence.shuts of replica/volume) it writes over a record of the new one.
//
// It must never report a check that it did not make, nor a figure that it did not measure.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/test/e2e/ask"
	"trinas/test/lab"
	"trinas/test/lab/records"
	"trinas/test/lab/vm"
)

const (
	diskName    = "images/100/vm-100-disk-0.raw"
	migratePort = "4444"
	waitTimeout = 60 * time.Second // for anything that is waited for
)

type node struct{ ask.Node }

func (n *node) host() *lab.Host { return &lab.Host{Name: n.Name, NS: n.Namespace} }

// scenario is one run.
type scenario struct {
	ctx    context.Context
	dir    string
	binary string // the trinas program
	volume string
	nodes  []*node
	runner *ask.Runner
	image  *vm.Image
}

func main() {
	if os.Getpid() == 1 {
		records.Inside()
	}
	if err := run(); err != nil {
		checks.Report("scenario", err)
	}
	if checks.Failed {
		os.Exit(1)
	}
}

func run() error {
	s := &scenario{binary: os.Getenv("BINARY"), volume: os.Getenv("VOLUME"), runner: ask.Here()}
	nodes, err := ask.Nodes()
	if err != nil {
		return err
	}
	for _, n := range nodes {
		s.nodes = append(s.nodes, &node{n})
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
	if s.image, err = vm.Make(os.Getenv("KERNEL"), self, s.dir, "virtio_mmio", "virtio_blk"); err != nil {
		return err
	}
	return s.play()
}

// trinas runs the command line on a node.
func (s *scenario) trinas(n *node, args ...string) (string, error) {
	out, err := exec.CommandContext(s.ctx, s.binary, append(args, "--socket", n.Socket)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: trinas %s: %w: %s", n.Name, strings.Join(args, " "), err, out)
	}
	return string(out), err
}

func (s *scenario) activate(n *node) error {
	_, err := s.trinas(n, "image", "activate", s.volume, diskName)
	return err
}

func (s *scenario) deactivate(n *node) error {
	_, err := s.trinas(n, "image", "deactivate", s.volume, diskName)
	return err
}

// images asks a node for the volume's images.
func (s *scenario) images(n *node) (images []control.Image, err error) {
	out, err := s.trinas(n, "image", "list", s.volume, "--json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &images)
	}
	return images, err
}

// url is the disk, by a node's own agent.
func (s *scenario) url(n *node) string { return n.host().URL("/"+s.volume, diskName) }

// start starts a machine on a node: to boot as the run given, or to wait for one that moves there.
func (s *scenario) start(n *node, name string, run int, incoming string) (*vm.Machine, error) {
	return s.image.Start(s.ctx, n.host(), vm.Options{Name: name, Dir: s.dir, Disk: s.url(n), Args: fmt.Sprintf("run=%d", run), Incoming: incoming})
}

var checks ask.Checks
