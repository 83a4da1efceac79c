package transport

import (
	"fmt"
	"net"
	"net/netip"
	"testing"
)

// Goal: hosts that connect and send nothing cannot lock out a member. Method: one host opens more
// than maxHandshakes connections. Then a node connects from another address of this machine.
func TestTransport_IdleStrangers(t *testing.T) {
	ca := newAuthority(t, 1)
	one := startNode(t, ca.identity(1))
	one.SetPeers(map[NodeID]string{2: "127.0.0.1:1"})
	stranger := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	for range maxHandshakes + 32 {
		c, err := stranger.Dial("tcp", one.addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	one.seen.awaitLog(t, "too many unauthenticated connections")
	two := startNode(t, ca.identity(2))
	one.SetPeers(map[NodeID]string{2: two.addr()})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	two.seen.awaitEvents(t, "up 1")
}

// Goal: each host has a limit, and non-members have a common limit that does not affect members.
// All counts return to zero, even if a host has become a member in the meantime.
func TestGreetings(t *testing.T) {
	var g pendingHandshakes
	member, strangers := netip.MustParseAddr("192.0.2.1"), []netip.Addr{}
	g.setPeers(map[NodeID]string{1: "192.0.2.1:7370", 2: "name:7370"})
	for i := 0; ; i++ {
		host := hostAddr(netip.MustParseAddr(fmt.Sprintf("2001:db8:0:%x::1", i)))
		n := 0
		for ok := true; ok; n++ {
			ok, _ = g.enter(host)
			if ok {
				strangers = append(strangers, host)
			}
		}
		if n == 1 {
			break
		}
		if n-1 > handshakesPerHost {
			t.Fatalf("one host has %d", n-1)
		}
	}
	if len(strangers) != maxHandshakes {
		t.Errorf("strangers have %d", len(strangers))
	}
	for i := range handshakesPerHost + 1 {
		if ok, _ := g.enter(member); ok != (i < handshakesPerHost) {
			t.Errorf("the member's connection %d: %t", i, ok)
		}
	}
	g.setPeers(map[NodeID]string{3: netip.AddrPortFrom(strangers[0], 7370).String()})
	for _, host := range strangers {
		g.leave(host)
	}
	for range handshakesPerHost {
		g.leave(member)
	}
	if g.nonMembers != 0 || len(g.hosts) != 0 {
		t.Errorf("left: %d, %v", g.nonMembers, g.hosts)
	}
}
