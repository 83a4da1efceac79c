// Package pathmtu finds the size of the largest IP packet that reaches another node.
//
// It sends UDP packets that may not be fragmented (ip(7), IP_PMTUDISC_PROBE) to the node's TCP
// port, where nothing listens for UDP. The other kernel answers "port unreachable", which shows as
// a refused connection. So it needs no privileges and no agent there. It must never take silence
// alone for a fault, because a firewall may drop all of these packets.
//
// Floor 0.
package pathmtu

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	ipv4Headers = 20 + 8 // IPv4 and UDP without options
	ipv6Headers = 40 + 8
	maxUDPBytes = 65507

	tries      = 3
	answerWait = 250 * time.Millisecond
)

// Socket sends packets of one size. Use a new one for each size, so that a late answer does not
// count for another.
type Socket struct {
	// Bytes is the size of the largest packet that this node sends to the address.
	Bytes int

	conn    *net.UDPConn
	headers int
	forget  func() bool
}

// Dial opens a Socket to addr, "host:port". Its operations fail once ctx has ended.
func Dial(ctx context.Context, addr string) (*Socket, error) {
	c, err := (&net.Dialer{}).DialContext(ctx, "udp", addr)
	if err != nil {
		return nil, err
	}
	s := &Socket{conn: c.(*net.UDPConn), headers: ipv4Headers, forget: context.AfterFunc(ctx, func() { c.Close() })}
	level, discover, probe, mtu := unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_PROBE, unix.IP_MTU
	if c.RemoteAddr().(*net.UDPAddr).IP.To4() == nil {
		s.headers = ipv6Headers
		level, discover, probe, mtu = unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_PROBE, unix.IPV6_MTU
	}
	err = s.control(func(fd int) (err error) {
		if err = unix.SetsockoptInt(fd, level, discover, probe); err == nil {
			s.Bytes, err = unix.GetsockoptInt(fd, level, mtu)
		}
		return os.NewSyscallError("setsockopt MTU_DISCOVER", err)
	})
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Close closes the socket.
func (s *Socket) Close() {
	s.forget()
	s.conn.Close()
}

// Try sends packets of the given size, headers included, until one is answered. It tries three
// times, because kernels limit how often they answer. tooLong means that this node or a router has
// refused the size.
func (s *Socket) Try(sizeBytes int) (answered, tooLong bool, err error) {
	for range tries {
		if err = s.send(sizeBytes); err == nil {
			_ = s.conn.SetReadDeadline(time.Now().Add(answerWait))
			_, err = s.conn.Read(make([]byte, 1))
		}
		switch {
		case errors.Is(err, syscall.ECONNREFUSED):
			return true, false, nil
		case errors.Is(err, syscall.EMSGSIZE):
			return false, true, nil
		case err != nil && !errors.Is(err, os.ErrDeadlineExceeded):
			return false, false, err
		}
	}
	return false, false, nil
}

func (s *Socket) send(sizeBytes int) error {
	_, err := s.conn.Write(make([]byte, min(max(sizeBytes-s.headers, 1), maxUDPBytes)))
	return err
}

// answered reports whether an answer has arrived, without waiting.
func (s *Socket) answered() bool {
	pending := 0
	err := s.control(func(fd int) (err error) {
		pending, err = unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ERROR)
		return err
	})
	return err == nil && syscall.Errno(pending) == syscall.ECONNREFUSED
}

func (s *Socket) control(do func(fd int) error) error {
	raw, err := s.conn.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) { failed = do(int(fd)) })
	return errors.Join(err, failed)
}
