package rescue

import (
	"context"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"time"

	"trinas/nfsgw"
	"trinas/nfsgw/rpc"
	"trinas/replica/volume"
)

// ServeOptions say how to serve.
type ServeOptions struct {
	// PrivilegedPorts refuses clients whose source port is 1024 or above: any local user could
	// otherwise read everything.
	PrivilegedPorts bool
}

// endTime is how long requests in flight may take at the end.
const endTime = 5 * time.Second

// Serve answers MOUNT and NFSv3 requests on l, each volume as /NAME, read-only, until ctx ends.
// It closes l. Clients have to be told the port (mount -o port=P,mountport=P). A file has the same handle as on the nodes,
// so a mount continues when another process serves the same directory.
func (s *Store) Serve(ctx context.Context, l net.Listener, opt ServeOptions) error {
	gateway, err := nfsgw.Listen(backend{s}, nfsgw.Options{
		Listeners: []net.Listener{l}, NoVolume: fs.ErrNotExist, RPC: rpc.Options{PrivilegedPorts: opt.PrivilegedPorts},
	})
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case err = <-gateway.Failed():
		err = fmt.Errorf("serve %s: %w", l.Addr(), err)
	}
	end, cancel := context.WithTimeout(context.Background(), endTime)
	defer cancel()
	_ = gateway.Shutdown(end) // what was in flight then gets no answer
	return err
}

// backend is the store as a gateway asks it. Nothing in it can be changed, and permissions bind nobody: they are for the
// volume's users, not for a rescuer.
type backend struct{ *Store }

// changes are the bits of ACCESS that speak of changes (RFC 1813 §3.3.4): modify, extend, delete.
const changes = 0x04 | 0x08 | 0x10

// Do answers queries. A failed read is an error of that file, so that the client does not retry forever.
func (b backend) Do(_ context.Context, id volume.ID, op *volume.Op, res *volume.Result) error {
	v := b.byID(id)
	if v == nil {
		return fs.ErrNotExist
	}
	if op.Kind.Mutates() {
		*res = volume.Result{Err: volume.EROFS}
		return nil
	}
	op.Cred = volume.Cred{}
	var err error
	if *res, err = v.answer(op); err != nil {
		*res = volume.Result{Err: volume.EIO}
	}
	if err != nil && op.Kind == volume.Read {
		v.noteRefused(op)
	}
	res.Access &^= changes
	return nil
}

func (b backend) byID(id volume.ID) *Volume {
	for _, v := range b.volumes {
		if v.Servable() && v.replica.Info().ID == id {
			return v
		}
	}
	return nil
}

// Servable reports whether Serve exports the volume. NFS cannot mark data as unverified, so an
// incomplete salvage can only be copied.
func (v *Volume) Servable() bool { return v.Err == nil && !v.Incomplete() }

// Exports are the volumes that can be served.
func (b backend) Exports() (out []nfsgw.Export) {
	for _, v := range b.volumes {
		if v.Servable() {
			out = append(out, nfsgw.Export{ID: v.replica.Info().ID, Name: v.Name})
		}
	}
	return out
}

// Rule lets everybody read who reaches the address.
func (backend) Rule(context.Context, volume.ID, netip.Addr) (volume.Rule, bool, error) {
	return volume.Rule{ReadOnly: true, Squash: volume.SquashNone}, true, nil
}

// Node is none: nothing is written.
func (backend) Node() uint16 { return 0 }
