package rpc

import (
	"net"
	"net/netip"
	"testing"

	"trinas/test/need"

	"golang.org/x/sys/unix"
)

// Goal: loopback connections do not use BBR, and other connections keep their congestion control.
// Method: tune is applied to a connection with BBR, for each kind of remote address.
func TestTune_Congestion(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	for remote, want := range map[string]string{"127.0.0.1:900": "reno", "[::1]:900": "reno", "192.0.2.7:900": "bbr"} {
		c, err := net.Dial("tcp", listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		raw, err := c.(*net.TCPConn).SyscallConn()
		if err != nil {
			t.Fatal(err)
		}
		raw.Control(func(fd uintptr) {
			if err := unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr"); err != nil {
				need.Unavailable(t, "this kernel has no BBR: %v", err)
			}
		})
		tune(c, netip.MustParseAddrPort(remote))
		raw.Control(func(fd uintptr) {
			got, err := unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION)
			if err != nil || got != want {
				t.Errorf("%s: congestion control %q, %v, want %s", remote, got, err, want)
			}
		})
	}
}
