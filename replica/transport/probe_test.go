package transport

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
)

// Goal: probes of all sizes come back on each link and disturb no lane; one that is too large, or to another node's address, fails.
func TestProbe(t *testing.T) {
	one, two := startPair(t)
	for link := range MaxLinks {
		for _, padBytes := range []int{0, 1, MaxProbeBytes} {
			if err := one.Probe(t.Context(), 2, link, two.addr(), padBytes); err != nil {
				t.Errorf("link %d, %d bytes: %v", link, padBytes, err)
			}
		}
	}
	if got := two.UnpaddedProbes(); got != MaxLinks {
		t.Errorf("%d probes without padding, want %d", got, MaxLinks)
	}
	if err := one.Probe(t.Context(), 2, 0, two.addr(), MaxProbeBytes+1); err == nil {
		t.Error("a probe beyond the limit was answered")
	}
	if err := one.Probe(t.Context(), 2, 0, one.addr(), 0); err == nil {
		t.Error("node 1 has passed for node 2")
	}
	if err := one.Probe(t.Context(), 9, 0, two.addr(), 0); !errors.Is(err, ErrNotConnected) {
		t.Errorf("a node that is no peer: %v", err)
	}
	if err := one.Probe(t.Context(), 2, 0, two.addr(), 0); err != nil || !one.Connected(2) {
		t.Errorf("after the failures: %v, connected: %t", err, one.Connected(2))
	}
}

// Goal: Use moves all lanes to another address, even from a dial that hangs. It leaves lanes alone
// that already use that address.
func TestUse(t *testing.T) {
	ca := newAuthority(t, 1)
	two := startNode(t, ca.identity(2))
	hanging := make(chan struct{}, 64)
	one := startNode(t, ca.identity(1), func(o *Options) {
		o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if strings.HasPrefix(addr, "dead") {
				hanging <- struct{}{}
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return dialTCP(ctx, two.addr())
		}
	})
	two.SetPeers(map[NodeID]string{1: one.addr()})
	one.SetPeers(map[NodeID]string{2: "dead:1"})
	<-hanging
	for _, addr := range []string{"first:1", "second:1"} {
		one.Use(2, addr)
		one.seen.await(t, "all lanes at "+addr, func() bool {
			for _, l := range one.peer(2).links {
				if c := l.conn.Load(); c == nil || c.addr != addr {
					return false
				}
			}
			return one.Connected(2)
		})
	}
	before := one.peer(2).links[0].conn.Load()
	if one.Use(2, "second:1"); !before.isEstablished() {
		t.Error("a lane was closed that is where it should be")
	}
}
