package rpc

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/test/need"
)

func portmapService(addrs ...string) Service {
	s := Service{Programs: []ProgramVersion{{100003, 3}, {100005, 3}}, Spare: []ProgramVersion{{100021, 4}}}
	for _, a := range append([]string{"127.0.0.1:2049"}, addrs...) {
		s.Addrs = append(s.Addrs, netip.MustParseAddrPort(a))
	}
	return s
}

// fakeRPCBind stores registrations as rpcbind does (rpcb_svc_com.c, pmap_svc.c). SET fails if
// another address is registered. UNSET ignores the address, and in version 2 removes both TCP and
// UDP.
type fakeRPCBind struct {
	mu     sync.Mutex
	has    []Registration
	refuse bool
}

func (f *fakeRPCBind) program() Program {
	return Program{Number: portmapProgram, Low: 2, High: 4,
		Handle: func(_ context.Context, c *Call, r *Reply) AcceptStat {
			f.mu.Lock()
			defer f.mu.Unlock()
			if c.Proc == procDump {
				for _, one := range f.has {
					r.Body = AppendBool(r.Body, true)
					if r.Body = (rpcbind{version: c.Vers}).append(r.Body, one); c.Vers == portmapVersion && one.Network == "udp" {
						binary.BigEndian.PutUint32(r.Body[len(r.Body)-8:], protoUDP)
					}
				}
				r.Body = AppendBool(r.Body, false)
				return Success
			}
			d := NewDecoder(c.Args)
			one := Registration{ProgramVersion: ProgramVersion{d.Uint32(), d.Uint32()}, Network: "tcp"}
			if c.Vers == portmapVersion {
				d.Uint32()
				one.Addr = netip.AddrPortFrom(netip.IPv4Unspecified(), uint16(d.Uint32()))
			} else {
				one.Network, one.Addr = d.String(99), parseUniversal(d.String(99))
				d.String(99)
			}
			same := func(r Registration) bool {
				return r.ProgramVersion == one.ProgramVersion && (r.Network == one.Network || c.Vers == portmapVersion && c.Proc == procUnset)
			}
			at := slices.IndexFunc(f.has, same)
			done := d.End() == nil && !f.refuse && (c.Proc == procUnset && at >= 0 || c.Proc == procSet && (at < 0 || f.has[at] == one))
			switch {
			case done && c.Proc == procUnset:
				f.has = slices.DeleteFunc(f.has, same)
			case done && at < 0:
				f.has = append(f.has, one)
			}
			r.Body = AppendBool(r.Body, done)
			return Success
		}}
}

func (f *fakeRPCBind) list() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprint(f.has)
}

// registered parses registrations from strings such as "100003.3 tcp 127.0.0.1:2049".
func registered(texts ...string) (out []Registration) {
	for _, text := range texts {
		var r Registration
		var addr string
		if _, err := fmt.Sscanf(text, "%d.%d %s %s", &r.Number, &r.Version, &r.Network, &addr); err != nil {
			panic(err)
		}
		r.Addr = netip.MustParseAddrPort(addr)
		out = append(out, r)
	}
	return out
}

// Goal: the service is registered with rpcbind while it runs, and unregistered afterwards, whatever
// an earlier process has left. Another server's registrations are never changed, and cause one
// warning. Each case runs over rpcbind's socket and over TCP.
func TestPortmap_Register(t *testing.T) {
	ours, spare := registered("100003.3 tcp 127.0.0.1:2049", "100005.3 tcp 127.0.0.1:2049"), registered("100021.4 tcp 127.0.0.1:2049")
	shared := registered("100003.3 tcp 0.0.0.0:2049", "100005.3 tcp 0.0.0.0:2049")
	rpcinfo := registered("100000.4 tcp 0.0.0.0:111", "100024.1 udp 0.0.0.0:40000")
	for name, tc := range map[string]struct {
		before, meanwhile []Registration // meanwhile: another server's entries that replace ours
		taken             bool
		further           []string
	}{
		"nobody":                              {},
		"left by a kill":                      {before: ours},
		"left, with other addresses":          {before: ours, further: []string{"192.0.2.1:2049"}},
		"Linux' server":                       {before: registered("100003.3 tcp 0.0.0.0:2050", "100003.4 tcp 0.0.0.0:2050", "100005.1 udp 0.0.0.0:999"), taken: true},
		"a server at another address":         {before: registered("100003.3 tcp 192.0.2.1:2050"), taken: true},
		"a mount server alone":                {before: registered("100005.1 udp 0.0.0.0:999"), taken: true},
		"a server for IPv6":                   {before: registered("100003.3 tcp6 [::]:2050"), taken: true},
		"another one comes, and takes it":     {meanwhile: registered("100003.3 tcp 0.0.0.0:2050", "100005.3 tcp 0.0.0.0:999")},
		"another one comes, and takes a part": {meanwhile: registered("100003.3 tcp 0.0.0.0:2050")},
	} {
		for _, network := range []string{"unix", "tcp"} {
			t.Run(name+", "+network, func(t *testing.T) {
				if network == "tcp" {
					need.Root(t, "for a privileged source port")
				}
				f := &fakeRPCBind{has: slices.Concat(rpcinfo, tc.before)}
				before := f.list()
				local, addr := filepath.Join(t.TempDir(), "sock"), "127.0.0.1:0"
				l, err := net.Listen(network, map[string]string{"unix": local, "tcp": addr}[network])
				if err != nil {
					t.Fatal(err)
				}
				if network == "tcp" {
					addr = l.Addr().String()
				}
				s := NewServer(Options{}, f.program())
				go func() { _ = s.Serve(l) }()
				defer func() { _ = s.Shutdown(context.Background()) }()
				lines := &logLines{}
				p := startPortmap(slog.New(slog.NewTextHandler(lines, nil)), portmapService(tc.further...), local, addr)
				<-p.started
				want := slices.Concat(rpcinfo, ours, spare)
				if len(tc.further) > 0 || network == "tcp" {
					want = slices.Concat(rpcinfo, shared, registered("100021.4 tcp 0.0.0.0:2049"))
				}
				if tc.taken {
					if n := lines.count("event=portmap-taken"); n != 1 || f.list() != before {
						t.Errorf("%d warnings; rpcbind has %s, had %s", n, f.list(), before)
					}
				} else if f.list() != fmt.Sprint(want) {
					t.Errorf("rpcbind has %s, want %v", f.list(), want)
				}
				left := slices.Concat(rpcinfo, want[len(want)-1:])
				for _, r := range tc.meanwhile {
					f.mu.Lock()
					f.has = append(slices.DeleteFunc(f.has, func(o Registration) bool { return o.ProgramVersion == r.ProgramVersion }), r)
					f.mu.Unlock()
					left = append(left, r)
				}
				p.Close()
				p.Close()
				for _, r := range left {
					if !tc.taken && !strings.Contains(f.list(), r.String()) {
						t.Errorf("%s is gone: rpcbind has %s", r, f.list())
					}
				}
				switch {
				case tc.taken && f.list() != before:
					t.Errorf("rpcbind has %s, had %s", f.list(), before)
				case !tc.taken && network == "unix" && len(f.has) != len(left):
					t.Errorf("rpcbind still has %s, want %v", f.list(), left)
				}
			})
		}
	}
}

// Goal: if rpcbind refuses the registration, one warning is logged, and the built-in port mapper
// does not start.
func TestPortmap_Refused(t *testing.T) {
	f := &fakeRPCBind{refuse: true}
	_, addr := startServer(t, Options{}, f.program())
	lines := &logLines{}
	p := startPortmap(slog.New(slog.NewTextHandler(lines, nil)), portmapService(), filepath.Join(t.TempDir(), "none"), addr)
	<-p.started
	p.Close()
	if n := lines.count("level=WARN"); n != 1 || p.server != nil {
		t.Errorf("%d warnings, want 1: %s", n, lines.b.String())
	}
}

// Goal: without rpcbind, the built-in port mapper answers GETPORT and DUMP over TCP and UDP, and
// refuses registrations.
func TestPortmap_Serve(t *testing.T) {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := free.Addr().String()
	_ = free.Close()
	p := startPortmap(slog.New(slog.DiscardHandler), portmapService(), filepath.Join(t.TempDir(), "none"), addr)
	defer p.Close()
	<-p.started
	if p.server == nil {
		t.Fatal("does not serve")
	}
	c := dial(t, addr)
	udp, err := net.Dial("udp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = udp.Close() }()
	_ = udp.SetDeadline(time.Now().Add(10 * time.Second))
	overUDP := func(vers, proc uint32, args []byte) ([]byte, error) {
		if _, err := udp.Write(append(appendCall(nil, 7, portmapProgram, vers, proc, nil), args...)); err != nil {
			return nil, err
		}
		b := make([]byte, 9000)
		n, err := udp.Read(b)
		if err != nil {
			return nil, err
		}
		return decodeReply(b[:n])
	}
	overTCP := func(vers, proc uint32, args []byte) ([]byte, error) {
		return c.Call(context.Background(), portmapProgram, vers, proc, nil, func(b []byte) []byte { return append(b, args...) })
	}
	for name, ask := range map[string]func(uint32, uint32, []byte) ([]byte, error){"tcp": overTCP, "udp": overUDP} {
		for _, tc := range []struct{ prog, vers, proto, port uint32 }{
			{100003, 3, protoTCP, 2049}, {100005, 3, protoTCP, 2049}, {100003, 3, protoUDP, 0},
			{100003, 4, protoTCP, 0}, {100021, 4, protoTCP, 2049}, {100021, 1, protoTCP, 0}, {portmapProgram, 2, protoUDP, 111},
		} {
			b, err := ask(2, procGetPort, appendMapping(nil, tc.prog, tc.vers, tc.proto, 0))
			if err != nil || len(b) != 4 || binary.BigEndian.Uint32(b) != tc.port {
				t.Errorf("%s: GETPORT %v: %x, %v", name, tc, b, err)
			}
		}
		if b, err := ask(2, procDump, nil); err != nil || len(b) != 5*20+4 {
			t.Errorf("%s: DUMP: %d bytes, %v", name, len(b), err)
		}
		if b, err := ask(2, procSet, appendMapping(nil, 1, 1, protoTCP, 1)); err != nil || len(b) != 4 || b[3] != 0 {
			t.Errorf("%s: SET: %x, %v", name, b, err)
		}
		if _, err := ask(2, procGetPort, words(1)); err == nil {
			t.Errorf("%s: cut GETPORT was answered", name)
		}
		if _, err := ask(4, procGetPort, nil); err == nil {
			t.Errorf("%s: version 4 was answered", name)
		}
	}
	_, _ = udp.Write([]byte("garbage"))
	if b, err := overUDP(2, 0, nil); err != nil || len(b) != 0 {
		t.Errorf("NULL after garbage: %x, %v", b, err)
	}
}

// Goal: if the port mapper's port is in use, that is logged once, and is not fatal.
func TestPortmap_Taken(t *testing.T) {
	l, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	lines := &logLines{}
	p := startPortmap(slog.New(slog.NewTextHandler(lines, nil)), portmapService(), filepath.Join(t.TempDir(), "none"), l.LocalAddr().String())
	<-p.started
	p.Close()
	if n := lines.count("cannot serve the port mapper"); n != 1 {
		t.Errorf("%d warnings, want 1", n)
	}
}

// Goal: for each address family, a single address is registered as it is, and several are
// registered as the unspecified address. The built-in port mapper listens at each address.
func TestService_Addresses(t *testing.T) {
	for _, tc := range []struct {
		addrs  []string
		v4, v6 string
		hosts  string
	}{
		{nil, "127.0.0.1:2049", "invalid AddrPort", "[127.0.0.1]"},
		{[]string{"192.0.2.1:2049"}, "0.0.0.0:2049", "invalid AddrPort", "[127.0.0.1 192.0.2.1]"},
		{[]string{"[2001:db8::1]:2049"}, "127.0.0.1:2049", "[2001:db8::1]:2049", "[127.0.0.1 2001:db8::1]"},
		{[]string{"[::1]:2049", "[2001:db8::1]:2049"}, "127.0.0.1:2049", "[::]:2049", "[127.0.0.1 ::1 2001:db8::1]"},
		{[]string{"0.0.0.0:2049"}, "0.0.0.0:2049", "invalid AddrPort", "[0.0.0.0]"},
	} {
		s := portmapService(tc.addrs...)
		if v4, v6, hosts := s.universal(false).String(), s.universal(true).String(), fmt.Sprint(s.hosts()); v4 != tc.v4 || v6 != tc.v6 || hosts != tc.hosts {
			t.Errorf("%v: %s, %s, %s", tc.addrs, v4, v6, hosts)
		}
	}
}

// Goal: the built-in port mapper listens at all of the service's addresses. An address that is in
// use does not affect the others.
func TestPortmap_Further(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.3:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = taken.Close() }()
	_, port, _ := net.SplitHostPort(taken.Addr().String())
	lines := &logLines{}
	p := startPortmap(slog.New(slog.NewTextHandler(lines, nil)), portmapService("127.0.0.2:2049", "127.0.0.3:2049", "127.0.0.4:2049"),
		filepath.Join(t.TempDir(), "none"), net.JoinHostPort("127.0.0.1", port))
	defer p.Close()
	<-p.started
	for _, host := range []string{"127.0.0.1", "127.0.0.2", "127.0.0.4"} {
		b, err := dial(t, net.JoinHostPort(host, port)).Call(context.Background(), portmapProgram, 2, procGetPort, nil,
			func(b []byte) []byte { return appendMapping(b, 100005, 3, protoTCP, 0) })
		if err != nil || binary.BigEndian.Uint32(b) != 2049 {
			t.Errorf("GETPORT at %s: %x, %v", host, b, err)
		}
	}
	if n := lines.count("cannot serve the port mapper"); n != 1 {
		t.Errorf("%d warnings, want 1", n)
	}
}
