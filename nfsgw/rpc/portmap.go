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

// The port mapper (RFC 1833): version 2 is what clients ask, version 4 what is said to rpcbind on
// its local socket.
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

// Service is what clients are to find: programs, all of which are served at every one of some
// addresses, which have one port.
type Service struct {
	Programs []ProgramVersion
	Addrs    []netip.AddrPort
	// Spare are further ones, which this host's kernel may serve as well: rpcbind is told of them where it knows nobody who
	// does, and never to forget them, since it could not tell whose they are.
	Spare []ProgramVersion
}

// port is the service's port; 0 when it has no address.
func (s *Service) port() uint16 {
	if len(s.Addrs) == 0 {
		return 0
	}
	return s.Addrs[0].Port()
}

// universal is what rpcbind is told for IPv4, or IPv6: the one address, or, when there are several,
// the unspecified one: rpcbind then names to each client the address that it was asked at. It is
// not valid when there is none.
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

// hosts are the addresses that a port mapper of our own answers at: the service's.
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

// Portmap makes a service known to clients that ask port 111: through rpcbind where it runs, else
// as a read-only port mapper of its own.
type Portmap struct {
	log     *slog.Logger
	service Service
	local   string // rpcbind's socket
	network string // rpcbind's TCP address; our own port mapper has its port
	cancel  context.CancelFunc
	started chan struct{} // closed when the two below are set
	serving sync.WaitGroup
	once    sync.Once

	rpcbind *rpcbind // that has the service; nil: none
	server  *Server  // our own; nil: none
}

// StartPortmap makes a service known, in the background: NFS does not wait for it, and a failure
// is logged, once, and is not fatal.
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

// start registers, or begins to serve.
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

// register makes the service known to rpcbind, whole or not at all: clients ask one server for the mount and get the files
// from the other otherwise. It touches nothing that is another server's.
func (p *Portmap) register(ctx context.Context, endpoint rpcbind) (rivals []Registration, err error) {
	all, err := endpoint.list(ctx)
	if err != nil {
		return nil, err
	}
	own, rivals := p.service.split(endpoint.version, all)
	if len(rivals) > 0 {
		return rivals, nil
	}
	// What a process before this one has left may name another address, and would win.
	if err = endpoint.unset(ctx, own); err == nil {
		err = endpoint.set(ctx, p.service.registrations(endpoint.version, p.service.Programs))
	}
	if err != nil {
		return nil, err
	}
	p.rpcbind = &endpoint
	_ = endpoint.set(ctx, p.service.registrations(endpoint.version, p.service.Spare)) // refused: somebody else serves them
	return nil, nil
}

// answer serves the port mapper ourselves, at every address of the service where that can be.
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

// listen has server answer at address, over TCP and UDP.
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

// program answers GETPORT and DUMP (RFC 1833 §3.2); nobody can register anything.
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

// Close takes the registrations back, or stops serving. A nil Portmap has nothing to close.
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

// withdraw has rpcbind forget the service. Another server may have taken its place meanwhile, which keeps it.
func (p *Portmap) withdraw(ctx context.Context, endpoint rpcbind) error {
	all, err := endpoint.list(ctx)
	if err != nil {
		return err
	}
	own, rivals := p.service.split(endpoint.version, all)
	if endpoint.version == portmapVersion && len(own) > 0 && len(rivals) > 0 {
		return fmt.Errorf("that would also remove another server's registration: %v", rivals) // UNSET takes a program's UDP too
	}
	return endpoint.unset(ctx, own)
}
