package rpc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
)

// Constants of the port mapper (RFC 1833). Clients use version 2. This package uses version 4 on
// rpcbind's local socket.
const (
	portmapProgram = 100000
	portmapVersion = 2
	rpcbindVersion = 4
	portmapPort    = 111
	protoTCP       = 6
	protoUDP       = 17

	procSet     = 1
	procUnset   = 2
	procGetPort = 3
	procDump    = 4
)

// ProgramVersion is one version of a program, served over TCP.
type ProgramVersion struct{ Number, Version uint32 }

// Service describes the programs that clients look up through the port mapper. Every program is
// served at every address. All addresses have the same port.
type Service struct {
	Programs []ProgramVersion
	Addrs    []netip.AddrPort
	// Spare lists optional programs, which this host's kernel may also serve. They are registered
	// with rpcbind only if no other server has registered them. They are never unregistered,
	// because rpcbind cannot tell which server a registration belongs to.
	Spare []ProgramVersion
}

// port is the service's port; 0 when it has no address.
func (s *Service) port() uint16 {
	if len(s.Addrs) == 0 {
		return 0
	}
	return s.Addrs[0].Port()
}

// universal returns the IPv4 or IPv6 address to register with rpcbind. If the service has several
// addresses of that family, it returns the unspecified address. rpcbind then gives each client the
// address at which the client reached rpcbind. If the service has no address of that family, the
// result is invalid.
func (s *Service) universal(v6 bool) (out netip.AddrPort) {
	for _, a := range s.Addrs {
		switch is6 := a.Addr().Is6() && !a.Addr().Is4In6(); {
		case is6 != v6:
		case out.IsValid() && v6:
			out = netip.AddrPortFrom(netip.IPv6Unspecified(), a.Port())
		case out.IsValid():
			out = netip.AddrPortFrom(netip.IPv4Unspecified(), a.Port())
		default:
			out = netip.AddrPortFrom(a.Addr().Unmap(), a.Port())
		}
	}
	return out
}

// hosts returns the IP addresses at which the built-in port mapper listens, which are those of the
// service.
func (s *Service) hosts() (out []netip.Addr) {
	for _, a := range s.Addrs {
		if a.Addr().IsUnspecified() {
			return []netip.Addr{a.Addr()}
		}
		if !slices.Contains(out, a.Addr().Unmap()) {
			out = append(out, a.Addr().Unmap())
		}
	}
	return out
}

// Portmap announces a service to clients that query port 111. It registers the service with rpcbind
// if that is running. Otherwise it runs a built-in, read-only port mapper.
type Portmap struct {
	log     *slog.Logger
	service Service
	local   string // rpcbind's socket
	network string // rpcbind's TCP address; the built-in port mapper uses the same port
	cancel  context.CancelFunc
	started chan struct{} // closed once start has returned; rpcbind and server are then final
	serving sync.WaitGroup
	once    sync.Once

	rpcbind *rpcbind // where the service is registered, or nil
	server  *Server  // the built-in port mapper, or nil
}

// StartPortmap announces a service in the background, so that NFS does not wait for it. A failure
// is logged once, and is not fatal.
func StartPortmap(log *slog.Logger, service Service) *Portmap {
	return startPortmap(log, service, "/run/rpcbind.sock", net.JoinHostPort("127.0.0.1", strconv.Itoa(portmapPort)))
}

func startPortmap(log *slog.Logger, service Service, local, network string) *Portmap {
	ctx, cancel := context.WithCancel(context.Background())
	p := &Portmap{log: log, service: service, local: local, network: network, cancel: cancel, started: make(chan struct{})}
	go func() {
		defer close(p.started)
		p.start(ctx)
	}()
	return p
}

// start registers the service with rpcbind, or starts the built-in port mapper if rpcbind is not
// running.
func (p *Portmap) start(ctx context.Context) {
	var refused error
	for _, endpoint := range rpcbinds(p.local, p.network) {
		rivals, err := p.register(ctx, endpoint)
		switch {
		case len(rivals) > 0:
			p.log.Warn("rpcbind names another NFS server to clients, and that stays so: showmount and mounts without port= do not find this one; "+
				"stop the other one, then restart trinas, or set portmap to off. If it does not run any more: rpcinfo -d PROGRAM VERSION",
				"event", "portmap-taken", "registered", fmt.Sprint(rivals))
			return
		case err == nil:
			return
		case !isAbsent(err):
			refused = errors.Join(refused, err)
		}
	}
	if ctx.Err() != nil {
		return
	}
	if refused != nil {
		p.log.Warn("rpcbind does not register the NFS server: showmount and mounts without port= will not find it; see the log of rpcbind, or set portmap to off",
			"event", "portmap-refused", "error", refused)
		return
	}
	p.answer()
}

// register registers the service with rpcbind. If another server has registered any of its
// programs, it registers none of them, and returns that server's registrations. Otherwise clients
// could mount through one server and request files from the other. It never changes another
// server's registrations.
func (p *Portmap) register(ctx context.Context, endpoint rpcbind) (rivals []Registration, err error) {
	all, err := endpoint.list(ctx)
	if err != nil {
		return nil, err
	}
	own, rivals := p.service.split(endpoint.version, all)
	if len(rivals) > 0 {
		return rivals, nil
	}
	// Remove the registrations of an earlier process first. They may name another address, and
	// rpcbind would keep them.
	if err = endpoint.unset(ctx, own); err == nil {
		err = endpoint.set(ctx, p.service.registrations(endpoint.version, p.service.Programs))
	}
	if err != nil {
		return nil, err
	}
	p.rpcbind = &endpoint
	// This fails if another server has registered the optional programs, which is harmless.
	_ = endpoint.set(ctx, p.service.registrations(endpoint.version, p.service.Spare))
	return nil, nil
}

// answer starts the built-in port mapper on each of the service's addresses where it can listen.
func (p *Portmap) answer() {
	_, port, _ := net.SplitHostPort(p.network)
	server := NewServer(Options{
		MaxRecordBytes: maxPacketBytes, MaxConns: 64, MaxRequests: 4,
		MaxConnBytes: 64 << 10, MaxTotalBytes: 1 << 20, Log: p.log,
	}, p.program())
	for _, host := range p.service.hosts() {
		address := net.JoinHostPort(host.String(), port)
		if err := p.listen(server, address); err != nil {
			p.log.Warn("cannot serve the port mapper: showmount and mounts without port= will not find the NFS server; start rpcbind, free the port, or set portmap to off",
				"event", "portmap-unavailable", "address", address, "error", err)
			continue
		}
		p.server = server
	}
}

// listen makes server listen at address, over TCP and UDP.
func (p *Portmap) listen(server *Server, address string) error {
	l, err := ListenFree("tcp", address)
	if err != nil {
		return err
	}
	u, err := listenPacketFree("udp", address)
	if err != nil {
		_ = l.Close()
		return err
	}
	p.serving.Go(func() { p.served(server.Serve(l)) })
	p.serving.Go(func() { p.served(server.ServePacket(u)) })
	return nil
}

func (p *Portmap) served(err error) {
	if !errors.Is(err, ErrServerClosed) {
		p.log.Warn("the port mapper stopped", "event", "portmap-ended", "error", err)
	}
}

// program implements GETPORT and DUMP (RFC 1833 §3.2). It refuses SET and UNSET.
func (p *Portmap) program() Program {
	return Program{Number: portmapProgram, Low: portmapVersion, High: portmapVersion,
		Handle: func(_ context.Context, call *Call, reply *Reply) AcceptStat {
			switch call.Proc {
			case procSet, procUnset:
				reply.Body = AppendBool(reply.Body, false)
			case procGetPort:
				d := NewDecoder(call.Args)
				prog, vers, proto, _ := d.Uint32(), d.Uint32(), d.Uint32(), d.Uint32()
				if d.End() != nil {
					return GarbageArgs
				}
				reply.Body = AppendUint32(reply.Body, p.port(prog, vers, proto))
			case procDump:
				for _, v := range slices.Concat(p.service.Programs, p.service.Spare) {
					reply.Body = appendMapping(AppendBool(reply.Body, true), v.Number, v.Version, protoTCP, uint32(p.service.port()))
				}
				for _, proto := range [...]uint32{protoTCP, protoUDP} {
					reply.Body = appendMapping(AppendBool(reply.Body, true), portmapProgram, portmapVersion, proto, portmapPort)
				}
				reply.Body = AppendBool(reply.Body, false)
			default:
				return ProcUnavail
			}
			return Success
		}}
}

// port is a program's port; 0 when it is not served.
func (p *Portmap) port(prog, vers, proto uint32) uint32 {
	if proto == protoTCP && slices.Contains(slices.Concat(p.service.Programs, p.service.Spare), ProgramVersion{prog, vers}) {
		return uint32(p.service.port())
	}
	if prog == portmapProgram && vers == portmapVersion && (proto == protoTCP || proto == protoUDP) {
		return portmapPort
	}
	return 0
}

// appendMapping appends the mapping of RFC 1833 §3.1: | prog 4 | vers 4 | prot 4 | port 4 |
func appendMapping(b []byte, prog, vers, proto, port uint32) []byte {
	b = AppendUint32(AppendUint32(b, prog), vers)
	return AppendUint32(AppendUint32(b, proto), port)
}

// Close unregisters the service, or stops the built-in port mapper. It does nothing on a nil
// Portmap.
func (p *Portmap) Close() {
	if p == nil {
		return
	}
	p.once.Do(func() {
		p.cancel()
		<-p.started
		if p.server != nil {
			_ = p.server.Shutdown(context.Background())
		}
		p.serving.Wait()
		if p.rpcbind != nil {
			if err := p.withdraw(context.Background(), *p.rpcbind); err != nil {
				p.log.Warn("cannot unregister the NFS server from rpcbind", "event", "portmap-left", "error", err)
			}
		}
	})
}

// withdraw unregisters the service from rpcbind. If another server has replaced it in the meantime,
// that server's registrations stay.
func (p *Portmap) withdraw(ctx context.Context, endpoint rpcbind) error {
	all, err := endpoint.list(ctx)
	if err != nil {
		return err
	}
	own, rivals := p.service.split(endpoint.version, all)
	if endpoint.version == portmapVersion && len(own) > 0 && len(rivals) > 0 {
		// In version 2, UNSET also removes the program's UDP registration.
		return fmt.Errorf("that would also remove another server's registration: %v", rivals)
	}
	return endpoint.unset(ctx, own)
}
