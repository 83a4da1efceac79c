package rpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"
)

// rpcbind is an endpoint of this host's rpcbind, or of an older portmap daemon.
type rpcbind struct {
	network, address string
	version          uint32
}

// rpcbinds returns the endpoints to try, in order of preference. The first is the unix socket, the
// only endpoint on which Debian's rpcbind accepts registrations. The second is loopback TCP, on
// which an older portmap accepts them from privileged ports. It uses version 2, which registers
// ports but no addresses.
func rpcbinds(local, network string) []rpcbind {
	return []rpcbind{{"unix", local, rpcbindVersion}, {"tcp", network, portmapVersion}}
}

// rpcbindTimeout bounds one exchange with rpcbind.
const rpcbindTimeout = 5 * time.Second

// Registration is an entry in rpcbind's table: one version of a program, and its address.
type Registration struct {
	ProgramVersion
	Network string         // "tcp", "tcp6", "udp", ...
	Addr    netip.AddrPort // has the unspecified address if only the port is known; invalid if not IP
}

// String is "program 100003 version 3 (tcp, 0.0.0.0:2049)".
func (r Registration) String() string {
	return fmt.Sprintf("program %d version %d (%s, %s)", r.Number, r.Version, r.Network, r.Addr)
}

// registrations returns the entries that describe programs at the service's addresses, in the given
// version of the port mapper protocol.
func (s *Service) registrations(version uint32, programs []ProgramVersion) (out []Registration) {
	for _, network := range []string{"tcp", "tcp6"} {
		addr := s.universal(network == "tcp6")
		if version == portmapVersion {
			addr = netip.AddrPortFrom(netip.IPv4Unspecified(), s.port())
			if network == "tcp6" {
				continue
			}
		}
		if !addr.IsValid() {
			continue
		}
		for _, p := range programs {
			out = append(out, Registration{p, network, addr})
		}
	}
	return out
}

// split classifies rpcbind's registrations of the service's programs. own are those of this process
// or an earlier one. They equal what the service would register, or name one of its specific
// addresses, where no other server can listen. rivals are those of another server. The owner that
// rpcbind reports is of no use, because it is always root.
func (s *Service) split(version uint32, all []Registration) (own, rivals []Registration) {
	expected := s.registrations(version, s.Programs)
	for _, r := range all {
		switch {
		case !slices.ContainsFunc(s.Programs, func(p ProgramVersion) bool { return p.Number == r.Number }):
		case slices.Contains(expected, r), slices.Contains(s.Programs, r.ProgramVersion) && strings.HasPrefix(r.Network, "tcp") &&
			!r.Addr.Addr().IsUnspecified() && slices.Contains(s.Addrs, r.Addr):
			own = append(own, r)
		default:
			rivals = append(rivals, r)
		}
	}
	return own, rivals
}

// OtherServers queries rpcbind on its unix socket, and returns the registrations that other servers
// hold for the service's programs. While one exists, rpcbind directs clients to that server.
func OtherServers(ctx context.Context, socket string, s Service) ([]Registration, error) {
	endpoint := rpcbind{"unix", socket, rpcbindVersion}
	all, err := endpoint.list(ctx)
	if isAbsent(err) {
		return nil, nil
	}
	_, rivals := s.split(endpoint.version, all)
	return rivals, err
}

// isAbsent reports whether err means that the endpoint could not be dialled.
func isAbsent(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// list returns all registrations (DUMP: RFC 1833 §2.2.1, §3.2).
func (r rpcbind) list(ctx context.Context) (all []Registration, err error) {
	err = r.with(ctx, func(ctx context.Context, c *Client) error {
		b, err := c.Call(ctx, portmapProgram, r.version, procDump, nil, nil)
		if err != nil {
			return err
		}
		d := NewDecoder(b)
		for d.Bool() {
			one := Registration{ProgramVersion: ProgramVersion{d.Uint32(), d.Uint32()}}
			if r.version == portmapVersion {
				one.Network = map[uint32]string{protoTCP: "tcp", protoUDP: "udp"}[d.Uint32()]
				one.Addr = netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(d.Uint32()))
			} else {
				one.Network, one.Addr = d.String(maxRegistration), parseUniversal(d.String(maxRegistration))
				d.String(maxRegistration) // the owner
			}
			all = append(all, one)
		}
		return d.End()
	})
	return all, err
}

// maxRegistration is the maximum length of each string in a registration.
const maxRegistration = 1024

// set adds the registrations to rpcbind, and unset removes them. Removing one that does not exist
// is not an error.
func (r rpcbind) set(ctx context.Context, all []Registration) error {
	return r.change(ctx, procSet, all)
}

func (r rpcbind) unset(ctx context.Context, all []Registration) error {
	return r.change(ctx, procUnset, all)
}

func (r rpcbind) change(ctx context.Context, proc uint32, all []Registration) error {
	if len(all) == 0 {
		return nil
	}
	return r.with(ctx, func(ctx context.Context, c *Client) error {
		for _, one := range all {
			b, err := c.Call(ctx, portmapProgram, r.version, proc, nil, func(b []byte) []byte { return r.append(b, one) })
			if err != nil {
				return fmt.Errorf("%s: %w", one, err)
			}
			d := NewDecoder(b)
			if done := d.Bool(); !done && proc == procSet {
				return fmt.Errorf("it refuses to register %s", one)
			}
		}
		return nil
	})
}

// append encodes a registration for the endpoint's protocol version. Version 2 uses the mapping of
// RFC 1833 §3.1. Version 4 uses the rpcb structure of §2.1:
//
//	| prog 4 | vers 4 | netid <> | universal address <> | owner <> |
func (r rpcbind) append(b []byte, one Registration) []byte {
	if r.version == portmapVersion {
		return appendMapping(b, one.Number, one.Version, protoTCP, uint32(one.Addr.Port()))
	}
	b = AppendOpaque(AppendUint32(AppendUint32(b, one.Number), one.Version), one.Network)
	b = AppendOpaque(b, fmt.Sprintf("%s.%d.%d", one.Addr.Addr(), one.Addr.Port()>>8, one.Addr.Port()&255))
	return AppendOpaque(b, "trinas")
}

// with runs calls on a new connection to the endpoint, within rpcbindTimeout.
func (r rpcbind) with(ctx context.Context, calls func(context.Context, *Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, rpcbindTimeout)
	defer cancel()
	c, err := Dial(ctx, r.network, r.address, true)
	if err == nil {
		defer func() { _ = c.Close() }()
		err = calls(ctx, c)
	}
	if err != nil {
		return fmt.Errorf("rpcbind at %s: %w", r.address, err)
	}
	return nil
}

// parseUniversal parses a universal address such as "127.0.0.1.8.1" (RFC 5665 §5.2.3.3). The result
// is invalid if text is not an IP address with a port.
func parseUniversal(text string) netip.AddrPort {
	rest, low, _ := strings.CutLast(text, ".")
	host, high, _ := strings.CutLast(rest, ".")
	addr, err := netip.ParseAddr(host)
	h, err1 := strconv.ParseUint(high, 10, 8)
	l, err2 := strconv.ParseUint(low, 10, 8)
	if errors.Join(err, err1, err2) != nil {
		return netip.AddrPort{}
	}
	return netip.AddrPortFrom(addr, uint16(h<<8|l))
}
