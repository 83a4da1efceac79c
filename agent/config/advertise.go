package config

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
)

// AdvertiseAddress returns the address and port that other nodes reach this one at:
// peer.advertise where it is set, else the address of peer.listen, else, when that is a wildcard,
// this host's address in peer.network where that is set, else the address that the host's name
// stands for (as Proxmox has it in /etc/hosts), else the one global unicast address this host has.
// Only to be called after Validate.
func (c *Config) AdvertiseAddress() (string, error) {
	if c.Peer.Advertise != "" {
		return c.Peer.Advertise, nil
	}
	listen, err := netip.ParseAddrPort(c.Peer.Listen)
	if err != nil {
		return "", fmt.Errorf("peer.listen: %w", err)
	}
	if !listen.Addr().IsUnspecified() {
		return listen.String(), nil
	}
	if network, err := netip.ParsePrefix(c.Peer.Network); err == nil {
		addr, ok := AddressIn(network)
		if !ok {
			return "", fmt.Errorf("this host has no address in the storage network %s: give it one, or set peer.network to another network", network)
		}
		return netip.AddrPortFrom(addr, listen.Port()).String(), nil
	}
	candidates := append(named(c.Node.Name), assigned()...)
	if len(candidates) == 0 {
		return "", fmt.Errorf("no address of this host is known that other nodes could reach: name the storage network with --network or peer.network, or set peer.advertise")
	}
	return netip.AddrPortFrom(candidates[0], listen.Port()).String(), nil
}

// CurrentAddress is AdvertiseAddress for a node that others know at an address: that one, where nothing else is configured and it is still this
// host's. A host that has got a further address is so not taken for one that has moved.
func (c *Config) CurrentAddress(known string) (string, error) {
	listen, err := netip.ParseAddrPort(c.Peer.Listen)
	at, err2 := netip.ParseAddrPort(known)
	if network, err := netip.ParsePrefix(c.Peer.Network); err == nil && !network.Contains(at.Addr()) {
		return c.AdvertiseAddress()
	}
	if err == nil && err2 == nil && c.Peer.Advertise == "" && listen.Addr().IsUnspecified() && at.Port() == listen.Port() && HasAddress(at.Addr()) {
		return known, nil
	}
	return c.AdvertiseAddress()
}

// FallbackAddresses returns peer.fallback as addresses with ports, without own, which is the preferred one. corosync are this node's addresses
// in corosync.conf, as numbers or names. Those count that this host has and listens at. Only to be called after Validate.
func (c *Config) FallbackAddresses(own string, corosync []string) (addrs []string) {
	add := func(addr string) {
		if addr != own && !slices.Contains(addrs, addr) && len(addrs) < MaxFallbacks {
			addrs = append(addrs, addr)
		}
	}
	listen, err := netip.ParseAddrPort(c.Peer.Listen)
	for _, entry := range c.Peer.fallbacks() {
		if entry != FallbackCorosync {
			add(entry)
			continue
		}
		for _, host := range corosync {
			if addr, ok := ownAddress(host); ok && err == nil && listen.Addr().IsUnspecified() {
				add(netip.AddrPortFrom(addr, listen.Port()).String())
			}
		}
	}
	return addrs
}

// ownAddress finds the address of this host that a number or a name stands for.
func ownAddress(host string) (netip.Addr, bool) {
	if addr, err := netip.ParseAddr(host); err == nil {
		return addr, HasAddress(addr)
	}
	for _, addr := range named(host) {
		if HasAddress(addr) {
			return addr, true
		}
	}
	return netip.Addr{}, false
}

// HasAddress reports whether an address is one of this host's.
func HasAddress(addr netip.Addr) bool {
	nets, err := net.InterfaceAddrs()
	return err == nil && slices.ContainsFunc(nets, func(n net.Addr) bool {
		p, err := netip.ParsePrefix(n.String())
		return err == nil && p.Addr().Unmap() == addr.Unmap()
	})
}

// named returns the IPv4 addresses that name resolves to, without loopback (Debian's installer
// gives a host without a fixed address 127.0.1.1).
func named(name string) []netip.Addr {
	found, err := net.LookupIP(name)
	if err != nil {
		return nil
	}
	return usable(found)
}

// assigned returns this host's only IPv4 address, or none when there are several: which of them
// the cluster uses is then the admin's to say.
func assigned() []netip.Addr {
	nets, err := net.InterfaceAddrs()
	if err != nil {
		return nil
	}
	var all []net.IP
	for _, n := range nets {
		if p, ok := n.(*net.IPNet); ok {
			all = append(all, p.IP)
		}
	}
	if found := usable(all); len(found) == 1 {
		return found
	}
	return nil
}

func usable(ips []net.IP) []netip.Addr {
	var out []netip.Addr
	for _, ip := range ips {
		if a, ok := netip.AddrFromSlice(ip); ok && a.Unmap().Is4() && a.Unmap().IsGlobalUnicast() {
			out = append(out, a.Unmap())
		}
	}
	return out
}
