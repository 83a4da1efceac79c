package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"trinas/test/lab"
)

const disksSocket = "/run/trinas-nbd.sock" // trinas.socket's

// qemuDisk is an image as a guest's QEMU has it: over NBD, with requests that wait while the connection is made anew.
type qemuDisk struct {
	cmd   *exec.Cmd // qemu-io
	in    io.WriteCloser
	out   *bufio.Scanner
	block string // the file from which qemu-io takes what it writes
}

// startGuest makes an image, activates it on a machine, and starts a writer that has it through QEMU. dir is for a file of its own.
func startGuest(ctx context.Context, m *lab.Machine, dir string) (*writer, error) {
	name := "disk-" + m.Name
	f := m.File(volumeName, name, true)
	defer f.Close()
	if err := f.Write(ctx, []byte{0}, slots*blockBytes-1); err != nil {
		return nil, err
	}
	if _, err := m.Run(ctx, "trinas", "image", "activate", volumeName, name); err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	disk, err := openDisk(ctx, m.Path(disksSocket), volumeName+"/"+name, filepath.Join(dir, name+".block"))
	if err != nil {
		stop()
		return nil, fmt.Errorf("qemu-io for %s: %w", m.Name, err)
	}
	w := &writer{on: m, volume: volumeName, name: name, file: disk, who: "QEMU on " + m.Name}
	w.start(ctx, stop)
	return w, nil
}

// openDisk starts qemu-io, which is killed when ctx ends.
func openDisk(ctx context.Context, socket, export, block string) (*qemuDisk, error) {
	cmd := exec.CommandContext(ctx, "qemu-io", "--image-opts",
		"driver=raw,file.driver=nbd,file.server.type=unix,file.server.path="+socket+",file.export="+export+",file.reconnect-delay=60")
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	return &qemuDisk{cmd: cmd, in: in, out: bufio.NewScanner(out), block: block}, cmd.Start()
}

// Write returns when QEMU has the answer.
func (d *qemuDisk) Write(_ context.Context, p []byte, offset int64) error {
	if err := os.WriteFile(d.block, p, 0o600); err != nil {
		return err
	}
	if _, err := fmt.Fprintf(d.in, "write -C -s %s %d %d\n", d.block, offset, len(p)); err != nil {
		return fmt.Errorf("qemu-io has ended: %w", err)
	}
	if !d.out.Scan() {
		return fmt.Errorf("qemu-io has ended before the write at %d was answered", offset)
	}
	// -C: one line of figures, bytes and operations first.
	if line := strings.TrimPrefix(d.out.Text(), "qemu-io> "); !strings.HasPrefix(line, fmt.Sprintf("%d,1,", len(p))) {
		return fmt.Errorf("qemu-io, write at %d: %s", offset, line)
	}
	return nil
}

// Close waits for qemu-io to end.
func (d *qemuDisk) Close() {
	d.in.Close()
	_ = d.cmd.Wait() // killed, as a rule: an error
}
