// Package connlimit limits a listener's connections, so that nobody can shut others out.
//
// It must never make a new connection wait.
//
// Floor 0.
package connlimit

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"
)

// limitListener limits the number of connections. At the limit, a new one replaces the oldest one of the
// client that has the most. So no client can lock others out or make them wait, however many connections it
// opens.
type limitListener struct {
	net.Listener
	most int
	who  func(net.Conn) string

	mu    sync.Mutex // guards below
	conns []*place   // the oldest first
	known []*place   // those that Admit has taken out of conns
}

// place is a connection in a crowd.
type place struct {
	net.Conn
	limitListener *limitListener
	who           string // whose it is; "": was not asked yet
}

// Limit bounds the connections that l accepts. Those of this machine are told apart by their users, others by their hosts.
func Limit(l net.Listener, most int) net.Listener {
	return &limitListener{Listener: l, most: most, who: ownerOf}
}

// Accept is net.Listener's.
func (c *limitListener) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err != nil {
		return nil, err
	}
	p := &place{Conn: conn, limitListener: c}
	if out := c.enter(p); out != nil {
		out.Close()
	}
	return p, nil
}

// enter returns p a place, and returns whose connection has to go for it, if any.
func (c *limitListener) enter(p *place) (out *place) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.conns) >= c.most {
		have := map[string]int{}
		for _, other := range c.conns {
			if other.who == "" {
				other.who = c.who(other.Conn)
			}
			have[other.who]++
		}
		for _, other := range c.conns {
			if out == nil || have[other.who] > have[out.who] {
				out = other
			}
		}
		c.drop(out)
	}
	c.conns = append(c.conns, p)
	return out
}

// drop takes a connection off the list, if it is still there. mu is held.
func (c *limitListener) drop(p *place) {
	c.conns = slices.DeleteFunc(c.conns, func(other *place) bool { return other == p })
}

// Admit protects a connection that has authenticated itself from being closed for another one. As
// many can be admitted as the listener has places.
func Admit(conn net.Conn) {
	p, ok := conn.(*place)
	if !ok {
		return
	}
	c := p.limitListener
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.known) < c.most && slices.Contains(c.conns, p) {
		c.drop(p)
		c.known = append(c.known, p)
	}
}

// Close is net.Conn's.
func (p *place) Close() error {
	p.limitListener.mu.Lock()
	p.limitListener.drop(p)
	p.limitListener.known = slices.DeleteFunc(p.limitListener.known, func(other *place) bool { return other == p })
	p.limitListener.mu.Unlock()
	return p.Conn.Close()
}

// ownerOf is whose connection it is: a user's of this machine, or a host's.
func ownerOf(conn net.Conn) string {
	remote, err := netip.ParseAddrPort(conn.RemoteAddr().String())
	if err != nil {
		return conn.RemoteAddr().String()
	}
	if remote.Addr().IsLoopback() {
		if s, err := netlink.SocketGet(conn.RemoteAddr(), conn.LocalAddr()); err == nil && s != nil {
			return fmt.Sprint("user ", s.UID)
		}
	}
	return hostOf(remote.Addr()).String()
}

// hostOf is the addresses that one host has: an IPv4 address, or an IPv6 network of 64 bits.
func hostOf(ip netip.Addr) netip.Prefix {
	ip, bits := ip.Unmap().WithZone(""), 64
	if ip.Is4() {
		bits = 32
	}
	p, _ := ip.Prefix(bits) // both fit
	return p
}
