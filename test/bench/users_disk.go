package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/test/lab"
)

// QEMU's cache modes.
const (
	cacheNone       = "none"
	cacheWriteback  = "writeback"
	cacheDirectSync = "directsync" // each write is durable
)

const (
	// connectionDepth is how many requests qemu-nbd takes from one connection at a time.
	connectionDepth = 16
	qemuExitTimeout = 10 * time.Second
)

// qemuDisk is an image behind QEMU's block layer, which qemu-nbd serves in place of a virtual controller.
type qemuDisk struct {
	system *system
	socket string
	close  func() // returns when QEMU has ended
}

// attach starts QEMU for an image, on the first node.
func (s *site) attach(ctx context.Context, image, cache string) (*qemuDisk, error) {
	dir, err := os.MkdirTemp(s.lab.Dir, "qemu")
	if err != nil {
		return nil, err
	}
	d := &qemuDisk{system: s.guests[0], socket: filepath.Join(dir, "socket")}
	url, pidFile := d.system.qemuURL(image), filepath.Join(dir, "pid")
	if cache == cacheWriteback {
		url = d.system.cachedURL(image)
	}
	ctx, cancel := context.WithCancel(ctx)
	cmd := d.system.host.Command(ctx, "env", append(slices.Clone(d.system.env), "qemu-nbd", "--persistent", "--shared=0",
		"--format=raw", "--cache="+cache, "--socket="+d.socket, "--pid-file="+pidFile, url)...)
	var said strings.Builder
	cmd.Stderr, cmd.WaitDelay = &said, qemuExitTimeout
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	ended := make(chan error, 1)
	go func() { ended <- cmd.Run() }()
	d.close = func() { cancel(); <-ended }
	for {
		select {
		case err := <-ended:
			cancel()
			return nil, fmt.Errorf("qemu-nbd %s: %w: %s", url, err, strings.TrimSpace(said.String()))
		case <-time.After(lab.PollInterval):
			if _, err := os.Stat(pidFile); err == nil { // it is written once the image is open
				return d, nil
			}
		}
	}
}

// run describes a timed job with random data. The time of a job that writes includes a last FLUSH.
func (d *qemuDisk) run(j job, options ...string) guestRun {
	options = append([]string{"--ioengine=nbd", "--uri=" + nbdURL(control.Disk{Socket: d.socket}), "--refill_buffers", "--end_fsync=1"}, options...)
	if j.depth <= connectionDepth {
		return guestRun{j, options, ordinaryImageBytes, false}
	}
	// Each connection gets its own part of the image.
	connections := j.depth / connectionDepth
	j.depth = connectionDepth
	partBytes := ordinaryImageBytes / int64(connections)
	options = append(options, fmt.Sprint("--numjobs=", connections), fmt.Sprint("--offset_increment=", partBytes), "--group_reporting")
	return guestRun{j, options, partBytes, false}
}

// pass describes a job that goes over the image once.
func (d *qemuDisk) pass(j job) guestRun {
	r := d.run(j)
	r.once = true
	return r
}

// firstWrite keeps what a guest pays only once out of a run, such as Ceph's exclusive lock.
func (d *qemuDisk) firstWrite(ctx context.Context) error {
	_, err := d.system.output(ctx, "qemu-io", "-f", "raw", "-c", "write 0 4k", nbdURL(control.Disk{Socket: d.socket}))
	return err
}
