package mirror

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"trinas/agent/internal/timing"
)

// link is the network between two sites, in virtual time.
type link struct {
	delay          time.Duration // one way
	bytesPerSecond int           // for all connections together
	carrying       sync.WaitGroup

	mu        sync.Mutex
	listeners map[string]*linkListener
	conns     []*linkConn
	cut       bool
	free      time.Time // when the last byte has left
	bytes     int       // delivered
}

// linkConn is one connection. It consists of two pipes, whose inner ends the link connects.
type linkConn struct {
	inner  [2]net.Conn
	silent bool // it delivers nothing any more, not even its end
}

func newLink(delay time.Duration, bytesPerSecond int) *link {
	return &link{delay: delay, bytesPerSecond: bytesPerSecond, listeners: map[string]*linkListener{}}
}

func (l *link) delivered() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.bytes
}

// setCut loses everything while cut is set. The connections of that time never recover.
func (l *link) setCut(cut bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cut = cut
	for _, c := range l.conns {
		c.silent = c.silent || cut
	}
}

// stall blocks all writes of the servers on the current connections, as full send buffers do.
func (l *link) stall() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		c.silent = true
		_ = c.inner[1].SetReadDeadline(time.Now()) // it may be closed
	}
}

// reset ends all connections at once.
func (l *link) reset() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, c := range l.conns {
		c.inner[0].Close()
		c.inner[1].Close()
	}
	l.conns = nil
}

func (l *link) dial(ctx context.Context, address string) (net.Conn, error) {
	_ = timing.Sleep(ctx, 2*l.delay)
	l.mu.Lock()
	listener, cut := l.listeners[address], l.cut
	l.mu.Unlock()
	if cut {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if listener == nil {
		return nil, errors.New("connection refused")
	}
	client, a := net.Pipe()
	server, b := net.Pipe()
	select {
	case listener.accepted <- server:
	case <-listener.closed:
		return nil, errors.New("connection refused")
	}
	c := &linkConn{inner: [2]net.Conn{a, b}}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conns = append(l.conns, c)
	l.carry(c, a, b)
	l.carry(c, b, a)
	return client, nil
}

func (l *link) carry(c *linkConn, from, to net.Conn) {
	type packet struct {
		data []byte // nil: the end
		due  time.Time
	}
	window := make(chan packet, 64)
	l.carrying.Go(func() {
		defer close(window)
		for buf := make([]byte, 32<<10); ; {
			n, err := from.Read(buf)
			l.mu.Lock()
			l.free = later(l.free, time.Now()).Add(time.Duration(n) * time.Second / time.Duration(l.bytesPerSecond))
			left := l.free
			l.mu.Unlock()
			if err != nil {
				window <- packet{nil, left.Add(l.delay)}
				return
			}
			window <- packet{append([]byte{}, buf[:n]...), left.Add(l.delay)}
		}
	})
	l.carrying.Go(func() {
		unread := 0 // TCP sends no more than its window to a receiver that is gone
		for p := range window {
			time.Sleep(time.Until(p.due))
			l.mu.Lock()
			silent := c.silent || unread > cap(window)
			if !silent {
				l.bytes += len(p.data)
			}
			l.mu.Unlock()
			if silent {
				continue
			}
			if _, err := to.Write(p.data); err != nil || p.data == nil {
				unread++
				to.Close()
			}
		}
	})
}

type linkListener struct {
	link     *link
	address  string
	accepted chan net.Conn
	closed   chan struct{}
}

func (l *link) listen(address string) (net.Listener, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.listeners[address] = &linkListener{l, address, make(chan net.Conn), make(chan struct{})}
	return l.listeners[address], nil
}

func (l *linkListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *linkListener) Close() error {
	l.link.mu.Lock()
	defer l.link.mu.Unlock()
	if l.link.listeners[l.address] == l {
		delete(l.link.listeners, l.address)
		close(l.closed)
	}
	return nil
}

func (l *linkListener) Addr() net.Addr { return &net.TCPAddr{} }
