package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"trinas/agent/config"
	"trinas/nfsgw"
	"trinas/nfsgw/rpc"
	"trinas/replica"
)

// listenNFS opens the loopback addresses of nfs.listen, or takes systemd's socket in their place. It runs
// early, so that clients wait during the replay of the log. If they were refused, the Linux client would
// pause for 3 s. The gateway opens all other addresses later, so that their failure cannot delay this node's
// guests. A Unix socket from systemd is for NBD.
func (d *daemon) listenNFS() error {
	sockets, err := d.inheritedSockets()
	if err != nil {
		return err
	}
	var socket net.Listener
	for _, l := range sockets {
		switch {
		case l.Addr().Network() == "unix":
			d.nbd = append(d.nbd, l)
		case socket == nil:
			socket = l
			d.nfs = append(d.nfs, l)
		default:
			l.Close()
		}
	}
	for _, address := range d.config.NFS.Listen {
		ip := netip.MustParseAddrPort(address).Addr() // Validate has checked it
		switch {
		case socket != nil && (ip.IsLoopback() || address == socket.Addr().String()):
		case socket == nil && (ip.IsLoopback() || ip.IsUnspecified()):
			l, err := net.Listen("tcp", address)
			if err != nil {
				return fmt.Errorf("nfs.listen: %w: stop the other NFS server there, or set another address", err)
			}
			d.nfs = append(d.nfs, l)
		default:
			d.further = append(d.further, address)
		}
	}
	return nil
}

// serveNFS begins to serve the listeners, which then belong to the gateway.
func (d *daemon) serveNFS(s *services) error {
	node, own := s.guarded, d.nfs
	d.nfs = nil
	gateway, err := nfsgw.Listen(node, nfsgw.Options{
		Listeners: own,
		Further:   d.further,
		Portmap:   d.config.NFS.Portmap,
		RPC: rpc.Options{
			MaxConns: d.config.NFS.MaxConnections, PrivilegedPorts: d.config.NFS.PrivilegedPorts,
			MaxTotalBytes: d.config.Memory.Share(4, 256*config.MiB), MaxConnBytes: d.config.Memory.Share(8, 32*config.MiB),
		},
		WaitsForSpace: s.containers.Waits,
		NoVolume:      replica.ErrNoVolume,
		Log:           d.log.With("node", node.Name()),
	})
	if err != nil {
		return err
	}
	d.gateway = gateway
	d.setServing(gateway)
	return nil
}

func (d *daemon) setServing(gateway *nfsgw.Server) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.serving = gateway
}

func (d *daemon) currentGateway() *nfsgw.Server {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.serving
}

// stopNFS takes no more requests and waits for those in flight.
func (d *daemon) stopNFS(ctx context.Context) error {
	if d.gateway == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	d.setServing(nil)
	if err := d.gateway.Shutdown(ctx); isOverdue(err) {
		d.log.Warn("requests in flight were dropped: their clients send them again", "event", "requests-dropped", "cause", err)
	}
	return nil
}

func (d *daemon) closeListeners() error {
	var errs []error
	for _, l := range slices.Concat(d.nfs, d.nbd) {
		errs = append(errs, l.Close())
	}
	d.nfs, d.nbd = nil, nil
	return errors.Join(errs...)
}

// addressesText joins addresses with commas.
func addressesText(addrs []net.Addr) string {
	texts := make([]string, len(addrs))
	for i, a := range addrs {
		texts[i] = a.String()
	}
	return strings.Join(texts, ",")
}
