package replica

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/internal/call"
)

// MaxPingBytes is the most padding that Ping sends.
const MaxPingBytes = probeLargeBytes - 1

// Ping sends padding to another node at one of its addresses (NodeStatus.Links), and waits for a
// short reply. All releases answer it. Padding travels on the agents' own connection, and so only
// over the link in use. Ping refuses it for another link, for example after traffic has moved.
func (n *Node) Ping(ctx context.Context, node uint64, address string, padding []byte) error {
	links := n.links.Links(node)
	i := slices.IndexFunc(links, func(l LinkStatus) bool { return l.Address == address })
	switch {
	case len(links) == 0 || i >= 0 && links[i].InUse:
		_, err := n.net.Call(ctx, node, []byte{call.Probe, probeTime}, padding)
		return err
	case i < 0 || len(padding) > 0:
		return fmt.Errorf("the traffic to node %s does not use %s", n.cluster.NodeName(node), address)
	}
	// The link monitor shares this connection, and would take a cancelled probe for a fault.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), n.opt.Election)
	defer cancel()
	return n.net.Probe(ctx, node, i, address, 0)
}
