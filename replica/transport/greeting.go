package transport

import (
	"net"
	"net/netip"
	"sync"
)

// pendingHandshakes counts accepted connections that have not said who they are, by host. Anybody can open some: so no host may have more than
// its share, and those at members' addresses are not counted with the others. Whoever fills the rest keeps no restarted node out.
type pendingHandshakes struct {
	mu         sync.Mutex
	members    map[netip.Addr]bool // the peers' addresses; those that are names are strangers'
	hosts      map[netip.Addr]int
	nonMembers int // connections of hosts that are no members'
	crowding   bool
}

const (
	maxHandshakes     = 128       // of hosts that are no members'
	handshakesPerHost = 8 * lanes // a node opens lanes of them at a time; several may have one address
)

// hostOf is the host that an address belongs to: one with IPv6 usually has all addresses of a /64. Zero where it has no address.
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

// setPeers takes over the peers' addresses "host:port".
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

// enter counts a connection, if there is space for it. first: it is the first one for which there is none.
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
