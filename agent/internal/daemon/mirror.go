package daemon

import (
	"context"
	"net"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/mirror"
	"trinas/agent/internal/protect"
	"trinas/agent/metrics"
	"trinas/replica"
)

// newMirrors needs d.mu.
func (d *daemon) newMirrors(node *replica.Node, protection *protect.Service) *mirror.Service {
	return mirror.New(mirror.Options{Node: node, Protect: protection, Proxmox: d.proxmox(), Log: d.log.With("node", node.Name()),
		Address: d.config.Mirror.Listen, TableBytes: d.limits.TableBytes,
		HasBridge: func(name string) bool {
			_, err := net.InterfaceByName(name)
			return err == nil
		},
		Listen: func(address string) (net.Listener, error) { return net.Listen("tcp", address) },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}})
}

// Mirrorer returns the service for mirrors, or the same errors as Cluster.
func (d *daemon) Mirrorer() (control.Mirrorer, error) {
	s, err := d.currentServices()
	if err != nil {
		return nil, err
	}
	return s.mirrors, nil
}

// guestCopies describes the guests that are to be copied, from or to the volumes that this node leads.
func (d *daemon) guestCopies() (out []metrics.GuestCopy) {
	s, err := d.currentServices()
	if err != nil {
		return nil
	}
	add := func(pair metrics.GuestCopy, everySec int64, guests []control.MirroredGuest) {
		for _, g := range guests {
			if g.State != control.GuestRemoved && g.State != control.GuestTakenOver {
				pair.Guest, pair.AsOf, pair.Every, pair.Overdue = g.Guest, g.AsOf, time.Duration(everySec)*time.Second,
					g.State == control.GuestOverdue || g.State == control.GuestUnprotected
				out = append(out, pair)
			}
		}
	}
	led := s.mirrors.Led()
	for _, m := range led.Mirrors {
		add(metrics.GuestCopy{Volume: m.Volume, Pair: m.ID, Peer: m.Name, Role: "mirror"}, m.EverySec, m.Guests)
	}
	for _, o := range led.Offers {
		add(metrics.GuestCopy{Volume: o.Volume, Pair: o.ID, Peer: o.Name, Role: "source"}, o.EverySec, o.Guests)
	}
	return out
}
