package transport

import (
	"net"
	"testing"

	"trinas/test/need"

	"golang.org/x/sys/unix"
)

func congestionControl(t *testing.T, c net.Conn) (name string) {
	t.Helper()
	socket, err := c.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var get error
	err = socket.Control(func(fd uintptr) { name, get = unix.GetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION) })
	if err != nil || get != nil {
		t.Fatal(err, get)
	}
	return name
}

// Goal: neither end of a connection between nodes begins with BBR, because the kernel would pace it for
// ever. Method: the listener has BBR. The dialling end has it only where it is the system's default.
func TestConnection_BeginsWithoutBBR(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	socket, err := listener.(*net.TCPListener).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	socket.Control(func(fd uintptr) {
		if err := unix.SetsockoptString(int(fd), unix.IPPROTO_TCP, unix.TCP_CONGESTION, "bbr"); err != nil {
			need.Unavailable(t, "this kernel has no BBR: %v", err)
		}
	})
	tuneListener(listener)
	dialled, err := dialTCP(t.Context(), listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer dialled.Close()
	accepted, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer accepted.Close()
	if near, far := congestionControl(t, dialled), congestionControl(t, accepted); near == "bbr" || far != "reno" {
		t.Errorf("the dialling end begins with %s, and the accepting end with %s", near, far)
	}
}
