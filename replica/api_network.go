package replica

import (
	"context"
	"maps"
	"slices"
)

// This file has the exported methods about addresses and links. internal/addresses implements them.

// Address returns the address (host:port) at which the other nodes reach this node. It returns ""
// if none was advertised and the cluster log has none yet.
func (n *Node) Address() string { return n.addresses.Own() }

// Advertise sets the address (host:port) at which the other nodes reach this node, and announces it
// to them. It applies until the next call.
func (n *Node) Advertise(addr string) error { return n.addresses.Advertise(addr) }

// AdvertiseFallbacks sets additional addresses (host:port) of this node, in order of preference.
// The other nodes use them while the link to the address from Advertise is faulty.
func (n *Node) AdvertiseFallbacks(addrs []string) error { return n.addresses.AdvertiseFallbacks(addrs) }

// SetAddress makes this node search for another node at addr (host:port), an address supplied by an
// admin, and returns once that node is connected. It needs no cluster leader. An error explains why
// the node has not been found yet; this node keeps trying the address regardless.
func (n *Node) SetAddress(ctx context.Context, name, addr string) error {
	return n.addresses.Search(ctx, name, addr)
}

// PeerAddresses returns the other nodes' addresses as "host:port".
func (n *Node) PeerAddresses() []string { return slices.Collect(maps.Values(n.addresses.OfPeers())) }

// SetSplitOrder sets which node serves when two data nodes lose contact with each other and both
// reach the witness: the one that comes first in names. Unlisted nodes follow in the order of their
// IDs. All nodes must be given the same order.
func (n *Node) SetSplitOrder(names []string) { n.links.SetSplitOrder(names) }
