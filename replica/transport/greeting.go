package transport

import (
	"net"
	"net/netip"
	"sync"
)

// pendingHandshakes counts the accepted connections that have not yet authenticated, by host.
// Anyone can open such connections, so each host has a limit. Non-members also have a common limit,
// which does not apply to members' addresses. A flood of connections from other hosts therefore
// cannot lock out a restarted node.
type pendingHandshakes struct {
	mu         sync.Mutex
	members    map[netip.Addr]bool // the peers' IP addresses; a peer given by name counts as a non-member
	hosts      map[netip.Addr]int
	nonMembers int // the number of connections from non-members
	crowding   bool
}

const (
	maxHandshakes     = 128       // the limit for all non-members together
	handshakesPerHost = 8 * lanes // a node opens all its lanes at once, and nodes may share an address
)

// hostOf identifies the host of an address. For IPv6 it returns the /64 prefix, because a host can
// usually use every address in it. It returns the zero value if a is not a TCP address.
func hostOf(a net.Addr) netip.Addr {
	tcp, ok := a.(*net.TCPAddr)
	if !ok {
		return netip.Addr{}
	}
	return hostAddr(tcp.AddrPort().Addr())
}

func hostAddr(addr netip.Addr) netip.Addr {
	if addr = addr.Unmap().WithZone(""); addr.Is6() {
		if p, err := addr.Prefix(64); err == nil {
			return p.Addr()
		}
	}
	return addr
}

// setPeers replaces the members' addresses, which are given as "host:port".
func (g *pendingHandshakes) setPeers(peers map[NodeID]string) {
	members := map[netip.Addr]bool{}
	for _, addr := range peers {
		if a, err := netip.ParseAddrPort(addr); err == nil {
			members[hostAddr(a.Addr())] = true
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.members = members
	g.nonMembers = 0
	for host, n := range g.hosts {
		if !members[host] {
			g.nonMembers += n
		}
	}
}

// enter counts a new connection, unless a limit is reached. first is true for the first of a series
// of refusals.
func (g *pendingHandshakes) enter(host netip.Addr) (ok, first bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hosts[host] >= handshakesPerHost || !g.members[host] && g.nonMembers >= maxHandshakes {
		first = !g.crowding
		g.crowding = true
		return false, first
	}
	g.crowding = false
	if g.hosts == nil {
		g.hosts = map[netip.Addr]int{}
	}
	g.hosts[host]++
	if !g.members[host] {
		g.nonMembers++
	}
	return true, false
}

// leave undoes enter.
func (g *pendingHandshakes) leave(host netip.Addr) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.hosts[host]--; g.hosts[host] == 0 {
		delete(g.hosts, host)
	}
	if !g.members[host] {
		g.nonMembers--
	}
}
