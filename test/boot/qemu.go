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

	"trinas/nfsgw/drive"
	"trinas/test/lab"
)

const disksSocket = "/run/trinas-nbd.sock" // trinas.socket's

// markByte is the position of a byte that differs between consecutive writes to a block.
const markByte = 1

// qemuDisk is an image as a guest's QEMU has it: over NBD, with requests that wait while it reconnects.
type qemuDisk struct {
	cmd   *exec.Cmd // qemu-io
	in    io.WriteCloser
	out   *bufio.Scanner
	block string         // the file from which qemu-io takes what it writes
	marks map[int64]byte // of the acknowledged writes, by their offsets
}

// startGuest makes an image, activates it on a machine, and starts a writer that has it through QEMU. dir is for a file of its own.
func startGuest(ctx context.Context, m *lab.Machine, dir string, cached bool) (*writer, error) {
	name, who, prefix := "disk-"+m.Name, "QEMU on "+m.Name, ""
	if cached {
		name, who, prefix = "cached-"+name, who+" with a write cache", drive.WriteBackPrefix
	}
	f := m.File(volumeName, name, true)
	defer f.Close()
	if err := f.Write(ctx, []byte{0}, slots*blockBytes-1); err != nil {
		return nil, err
	}
	if _, err := m.Run(ctx, "trinas", "image", "activate", volumeName, name); err != nil {
		return nil, err
	}
	disk, err := openDisk(ctx, m, prefix+drive.Name(volumeName, name), filepath.Join(dir, name+".block"))
	if err != nil {
		return nil, fmt.Errorf("qemu-io for %s: %w", m.Name, err)
	}
	w := &writer{on: m, volume: volumeName, name: name, file: disk, who: who}
	w.start(context.WithCancel(ctx))
	return w, nil
}

// openDisk starts qemu-io, which is killed when ctx ends. It flushes only in Close.
func openDisk(ctx context.Context, m *lab.Machine, export, block string) (*qemuDisk, error) {
	cmd := m.HostCommand(ctx, "qemu-io", "--cache", "writeback", "--image-opts",
		"driver=raw,file.driver=nbd,file.server.type=unix,file.server.path="+m.Path(disksSocket)+",file.export="+export+",file.reconnect-delay=60")
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stderr = cmd.Stdout
	return &qemuDisk{cmd: cmd, in: in, out: bufio.NewScanner(out), block: block, marks: map[int64]byte{}}, cmd.Start()
}

// Write returns when QEMU has the answer. It first checks the block, because overwriting it would hide a lost write.
func (d *qemuDisk) Write(ctx context.Context, p []byte, offset int64) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := d.request(fmt.Sprintf("read -P %d -s %d -l 1", d.marks[offset], markByte), offset, len(p)); err != nil {
		return err
	}
	if err := os.WriteFile(d.block, p, 0o600); err != nil {
		return err
	}
	d.marks[offset] = p[markByte]
	return d.request("write -s "+d.block, offset, len(p))
}

func (d *qemuDisk) request(command string, offset int64, length int) error {
	if _, err := fmt.Fprintf(d.in, "%s -C %d %d\n", command, offset, length); err != nil {
		return fmt.Errorf("qemu-io has ended: %w", err)
	}
	if !d.out.Scan() {
		return fmt.Errorf("qemu-io has ended during %s at %d", command, offset)
	}
	// -C: one line of figures, bytes and operations first.
	if line := strings.TrimPrefix(d.out.Text(), "qemu-io> "); !strings.HasPrefix(line, fmt.Sprintf("%d,1,", length)) {
		return fmt.Errorf("qemu-io, %s at %d: %s", command, offset, line)
	}
	return nil
}

// Close waits for qemu-io to flush and end.
func (d *qemuDisk) Close() {
	d.in.Close()
	_ = d.cmd.Wait() // writer.check finds what a failed flush has lost
}
