package config

import (
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// The ports of addresses that are written without one. See also PeerPort.
const (
	nfsPort     = "2049"
	metricsPort = "7371"
	webPort     = "7372"
)

// CompleteAddress turns the short forms of an address into "IP:port". ":7371" and "*:7371" stand
// for all addresses of this host, and "localhost" for 127.0.0.1. An address without a port gets
// defaultPort. Any other text is returned unchanged.
func CompleteAddress(address, defaultPort string) string {
	if _, err := netip.ParseAddrPort(address); err == nil || address == "" {
		return address
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port = strings.TrimSuffix(strings.TrimPrefix(address, "["), "]"), defaultPort
	}
	switch {
	case host == "*" || host == "" && err == nil:
		host = "0.0.0.0"
	case host == "localhost":
		host = "127.0.0.1"
	}
	if full, err := netip.ParseAddrPort(net.JoinHostPort(host, port)); err == nil {
		return full.String()
	}
	return address
}

// completeAddresses applies CompleteAddress to every address key. It replaces lists instead of
// changing them, because copies of c share them.
func (c *Config) completeAddresses() {
	c.Peer.Listen = CompleteAddress(c.Peer.Listen, PeerPort)
	peerPort := PeerPort
	if listen, err := netip.ParseAddrPort(c.Peer.Listen); err == nil {
		peerPort = strconv.Itoa(int(listen.Port()))
	}
	if c.Peer.Advertise == ":"+peerPort { // no host is named, so the agent finds it
		c.Peer.Advertise = ""
	}
	c.Peer.Advertise = CompleteAddress(c.Peer.Advertise, peerPort)
	if c.Peer.Fallback != nil {
		c.Peer.Fallback = new(completeAll(*c.Peer.Fallback, peerPort))
	}
	c.NFS.Listen = completeAll(c.NFS.Listen, nfsPort)
	c.Metrics.Listen = CompleteAddress(c.Metrics.Listen, metricsPort)
	c.Web.Listen = CompleteAddress(c.Web.Listen, webPort)
	c.Mirror.Listen = CompleteAddress(c.Mirror.Listen, MirrorPort)
}

func completeAll(addresses []string, defaultPort string) []string {
	all := make([]string, len(addresses))
	for i, address := range addresses {
		all[i] = CompleteAddress(address, defaultPort)
	}
	return all
}
