package lab

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"syscall"

	"trinas/agent/control"
)

// Values of the NBD protocol.
const (
	nbdFixedNoZeros     = 3
	nbdOptionExportName = 1
	nbdRequestMagic     = 0x25609513
	nbdWrite, nbdTrim   = 1, 4
)

// Disk is a guest's connection to an image over NBD. It sends one request at a time.
type Disk struct {
	SizeBytes int64

	path string
	conn net.Conn
}

// QEMUDisk activates an image on the node, and returns the name by which QEMU's programs open it over
// NBD. Like a guest, they reconnect when the agent restarts.
func (n *Node) QEMUDisk(ctx context.Context, volume, path string) (string, error) {
	at, err := n.activateDisk(ctx, volume, path)
	if err != nil {
		return "", err
	}
	options, err := json.Marshal(map[string]any{
		"file.driver": "nbd", "file.server.type": "unix", "file.server.path": at.Socket, "file.export": at.Export,
		"file.reconnect-delay": int(startTimeout.Seconds()),
	})
	return "json:" + string(options), err
}

func (n *Node) activateDisk(ctx context.Context, volume, path string) (control.Disk, error) {
	if err := n.Activate(ctx, volume, path); err != nil {
		return control.Disk{}, err
	}
	return n.control.Disk(ctx, volume, path)
}

// OpenDisk activates an image on the node, and connects to it. ctx's deadline applies to all requests.
func (n *Node) OpenDisk(ctx context.Context, volume, path string) (*Disk, error) {
	at, err := n.activateDisk(ctx, volume, path)
	if err != nil {
		return nil, err
	}
	d := &Disk{path: path}
	if d.conn, err = net.Dial("unix", at.Socket); err != nil {
		return nil, err
	}
	deadline, _ := ctx.Deadline()
	_ = d.conn.SetDeadline(deadline) // it fails only on a closed connection
	const greetingBytes, exportBytes = 18, 10
	answer, err := d.exchange(greetingBytes+exportBytes,
		uint32(nbdFixedNoZeros), []byte("IHAVEOPT"), uint32(nbdOptionExportName), uint32(len(at.Export)), []byte(at.Export))
	if err != nil {
		d.Close()
		return nil, fmt.Errorf("connect to %s over NBD: %w", path, err)
	}
	d.SizeBytes = int64(binary.BigEndian.Uint64(answer[greetingBytes:]))
	return d, nil
}

// Write returns once the agent has acknowledged p.
func (d *Disk) Write(p []byte, off int64) error { return d.request(nbdWrite, off, int64(len(p)), p) }

// Discard frees a range of less than 4 GiB.
func (d *Disk) Discard(off, length int64) error { return d.request(nbdTrim, off, length, nil) }

// Close ends the connection. The image stays active.
func (d *Disk) Close() { _ = d.conn.Close() }

func (d *Disk) request(command uint32, off, length int64, data []byte) error {
	answer, err := d.exchange(16, uint32(nbdRequestMagic), command, uint64(1), off, uint32(length), data)
	if err == nil && binary.BigEndian.Uint32(answer[4:]) != 0 {
		err = syscall.Errno(binary.BigEndian.Uint32(answer[4:]))
	}
	if err != nil {
		return fmt.Errorf("NBD command %d for %d bytes at %d of %s: %w", command, length, off, d.path, err)
	}
	return nil
}

func (d *Disk) exchange(answerBytes int, fields ...any) (answer []byte, err error) {
	var message []byte
	for _, f := range fields {
		if message, err = binary.Append(message, binary.BigEndian, f); err != nil {
			return nil, err
		}
	}
	if _, err := d.conn.Write(message); err != nil {
		return nil, err
	}
	answer = make([]byte, answerBytes)
	_, err = io.ReadFull(d.conn, answer)
	return answer, err
}
