package config

import (
	"fmt"
	"net"
	"net/netip"
)

// ParseNetwork parses a storage network in CIDR notation, named what in the error. It accepts a
// host's address with its prefix length, as ip(8) prints it, and returns that host's network.
func ParseNetwork(what, text string) (netip.Prefix, error) {
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return p, fmt.Errorf("%s %q is not a network: give an address and a prefix length, such as 192.0.2.0/24", what, text)
	}
	if p = p.Masked(); !p.Addr().IsGlobalUnicast() && !p.Addr().IsLoopback() || p.Addr().Is4In6() {
		return p, fmt.Errorf("%s %q cannot carry traffic between nodes: name the storage network, such as 192.0.2.0/24", what, text)
	}
	return p, nil
}

// network checks peer.network.
func (c *Config) network() error {
	if c.Peer.Network == "" {
		return nil
	}
	_, err := ParseNetwork("peer.network", c.Peer.Network)
	return err
}

// Interface is one address of a network interface of this host.
type Interface struct {
	Name    string
	Address netip.Prefix // with the host's bits
}

// Interfaces lists the addresses of this host. An interface's primary address comes before its
// others.
func Interfaces() (all []Interface) {
	interfaces, _ := net.Interfaces() // after an error, the host has no known address
	for _, i := range interfaces {
		addrs, _ := i.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				all = append(all, Interface{i.Name, p})
			}
		}
	}
	return all
}

// AddressIn returns this host's first address in a network.
func AddressIn(network netip.Prefix) (netip.Addr, bool) {
	for _, i := range Interfaces() {
		if network.Contains(i.Address.Addr()) {
			return i.Address.Addr(), true
		}
	}
	return netip.Addr{}, false
}

// InterfaceOf returns the interface that has the address of host, which is a number or a name.
func InterfaceOf(host string) (Interface, bool) {
	if addr, ok := ownAddress(host); ok {
		for _, i := range Interfaces() {
			if i.Address.Addr() == addr.Unmap() {
				return i, true
			}
		}
	}
	return Interface{}, false
}
