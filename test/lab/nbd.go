package lab

import (
	"context"
	"encoding/json"
	"fmt"
	"net"

	"trinas/agent/control"
	"trinas/test/nbdclient"
)

// Disk is a guest's connection to an image over NBD. It sends one request at a time.
type Disk struct {
	SizeBytes int64

	path   string
	conn   net.Conn
	client *nbdclient.Client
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
	if d.client, err = nbdclient.Open(d.conn, at.Export); err != nil {
		d.Close()
		return nil, err
	}
	d.SizeBytes = d.client.SizeBytes
	return d, nil
}

// Write returns once the agent has acknowledged p.
func (d *Disk) Write(p []byte, off int64) error {
	if err := d.client.Do(nbdclient.Write, off, p); err != nil {
		return fmt.Errorf("write %d bytes at %d of %s over NBD: %w", len(p), off, d.path, err)
	}
	return nil
}

// Discard frees a range of less than 4 GiB.
func (d *Disk) Discard(off, length int64) error {
	if err := d.client.Discard(off, length); err != nil {
		return fmt.Errorf("discard %d bytes at %d of %s over NBD: %w", length, off, d.path, err)
	}
	return nil
}

// Close ends the connection. The image stays active.
func (d *Disk) Close() { _ = d.conn.Close() }
