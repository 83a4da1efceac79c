package setup

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"trinas/agent/config"
)

// chooseAddress sets p.Address and p.Subnet. The first of these decides: an address in the
// configuration, --network or peer.network, the member's network, the route to the member, and the
// host name.
func (h Host) chooseAddress(ctx context.Context, r Request, p *Plan) (err error) {
	switch {
	case r.Network != "":
		p.Subnet, err = h.requestedNetwork(r.Network)
	case r.Inherited.Subnet != "" && h.Config.Peer.Network == "":
		p.Subnet, err = h.inheritedNetwork(r, p)
	}
	if err != nil {
		return err
	}
	c := WithSubnet(h.Config, p.Subnet)
	if key, _ := h.fixedAddress(); key == "" && r.Member != "" {
		local, ok := routeTo(ctx, r.Member)
		if network, err := netip.ParsePrefix(c.Peer.Network); ok && (err != nil || network.Contains(local)) {
			p.Address = netip.AddrPortFrom(local, h.listen().Port()).String()
			return nil
		}
	}
	p.Address, err = c.AdvertiseAddress()
	return err
}

// requestedNetwork checks the value of --network against the configuration and the host.
func (h Host) requestedNetwork(text string) (string, error) {
	network, err := config.ParseNetwork("--network", text)
	if err != nil {
		return "", err
	}
	const resolve = "leave out --network, or change that key and run systemctl restart trinas"
	if configured, err := netip.ParsePrefix(h.Config.Peer.Network); err == nil && configured.Masked() != network {
		return "", fmt.Errorf("--network %s contradicts peer.network = %q: %s", network, h.Config.Peer.Network, resolve)
	}
	key, fixed := h.fixedAddress()
	if key != "" && !network.Contains(fixed.Addr()) {
		return "", fmt.Errorf("--network %s contradicts %s = %q: %s", network, key, fixed, resolve)
	}
	if _, ok := config.AddressIn(network); !ok && key == "" {
		return "", fmt.Errorf("--network %s: this host has no address in it (it has %s): give it one, or name another network", network, ownAddresses())
	}
	return network.String(), nil
}

// inheritedNetwork returns the member's network, or "" if this node may stay outside of it.
func (h Host) inheritedNetwork(r Request, p *Plan) (string, error) {
	network, err := config.ParseNetwork("the cluster's storage network", r.Inherited.Subnet)
	if err != nil {
		return "", err
	}
	if network.IsSingleIP() { // the member's address as ip(8) prints it in a routed mesh; no other node is in it
		return "", nil
	}
	key, fixed := h.fixedAddress()
	_, inside := config.AddressIn(network)
	if key != "" {
		inside = network.Contains(fixed.Addr())
	}
	switch {
	case inside:
		return network.String(), nil
	case r.Witness: // it carries no data, and is often at another site
		return "", nil
	case key != "":
		p.warnings = append(p.warnings, fmt.Sprintf("%s = %q is outside the cluster's storage network %s: "+
			"if that is not intended, change the key and run systemctl restart trinas", key, fixed, network))
		return "", nil
	}
	return "", fmt.Errorf("this host has no address in the cluster's storage network %s (it has %s): "+
		"give it one, or name another network with trinas join --network", network, ownAddresses())
}

func (h Host) listen() netip.AddrPort {
	listen, _ := netip.ParseAddrPort(h.Config.Peer.Listen) // the configuration is validated
	return listen
}

// fixedAddress returns the key that configures this node's address, and its value. key is empty if
// the address is open.
func (h Host) fixedAddress() (key string, address netip.AddrPort) {
	if advertise, err := netip.ParseAddrPort(h.Config.Peer.Advertise); err == nil {
		return "peer.advertise", advertise
	}
	if !h.listen().Addr().IsUnspecified() {
		return "peer.listen", h.listen()
	}
	return "", netip.AddrPort{}
}

// ListensAt reports whether address (host:port) leads to this agent's own port for other nodes.
func (h Host) ListensAt(address string) bool {
	at, err := netip.ParseAddrPort(address)
	listen := h.listen()
	return err == nil && (at == listen || listen.Addr().IsUnspecified() && at.Port() == listen.Port() && config.HasAddress(at.Addr()))
}

// routeTo returns the source address of the route to a member. Connecting a UDP socket sends no
// packet. A loopback or link-local source does not count: not all nodes could reach it.
func routeTo(ctx context.Context, member string) (netip.Addr, bool) {
	conn, err := new(net.Dialer).DialContext(ctx, "udp", member)
	if err != nil {
		return netip.Addr{}, false
	}
	defer conn.Close()
	local := conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
	return local, local.IsGlobalUnicast()
}

// ownAddresses lists this host's addresses for an error message.
func ownAddresses() string {
	const maxListed = 8
	var list []string
	for _, i := range config.Interfaces() {
		if i.Address.Addr().IsGlobalUnicast() {
			list = append(list, i.Address.String())
		}
	}
	switch {
	case len(list) == 0:
		return "none"
	case len(list) > maxListed:
		list = append(list[:maxListed], "...")
	}
	return strings.Join(list, ", ")
}
