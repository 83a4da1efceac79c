package replica

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"trinas/replica/group"
	"trinas/replica/internal/link"
	"trinas/replica/transport"
)

// MaxFallbacks is how many addresses a node may advertise in addition to its preferred one.
const MaxFallbacks = transport.MaxLinks - 1

// LinkStatus describes one network link to another node. Its State is "good", "unstable", "slow",
// "loses large packets", "down", "refused" or "unknown".
type LinkStatus = link.Status

// links holds the state of the node's network links. Groups use it to place their leaders
// (group/links.go, group/split.go).
type links struct {
	monitor *link.Monitor
	opened  time.Duration     // when the node started, by its clock
	pace    group.RateLimiter // limits resyncs over fallback links

	peers      atomic.Pointer[[]uint64]
	faults     atomic.Pointer[[]group.LinkFault] // as of the last tick
	splitOrder atomic.Pointer[[]string]          // SetSplitOrder
}

// probeInterval returns the time between two probes of a link. It equals the heartbeat interval of
// an idle group.
func (n *Node) probeInterval() time.Duration { return group.RestBeat * n.opt.Heartbeat }

func (n *Node) openLinks() {
	n.links.opened = n.opt.Clock()
	n.links.peers.Store(new([]uint64))
	n.links.faults.Store(new([]group.LinkFault))
	n.links.monitor = link.NewMonitor(link.Config{Net: n.net, Clock: n.opt.Clock, Interval: n.probeInterval(), Timeout: n.opt.Election * 3 / 2,
		Changed: n.linkChanged})
}

// followLinks tells the link monitor which links to probe. peers maps each peer to its preferred
// address.
func (n *Node) followLinks(peers map[uint64]string) {
	probed, ids := map[uint64]link.Peer{}, []uint64{}
	n.addresses.mu.Lock()
	for id, addr := range peers {
		if ids = append(ids, id); n.addresses.probed[id] {
			fallbacks := slices.DeleteFunc(slices.Clone(n.addresses.saved.Fallbacks[id]), func(other string) bool { return other == addr })
			probed[id] = link.Peer{Addresses: append([]string{addr}, fallbacks[:min(len(fallbacks), MaxFallbacks)]...),
				SmallOnly: n.IsWitness() || n.peers.IsWitness(id)}
		}
	}
	n.addresses.mu.Unlock()
	slices.Sort(ids)
	n.links.peers.Store(&ids)
	n.links.monitor.SetPeers(probed)
}

// AdvertiseFallbacks sets additional addresses (host:port) of this node, in order of preference.
// The other nodes use them while the link to the address from Advertise is faulty.
func (n *Node) AdvertiseFallbacks(addrs []string) error {
	if len(addrs) > MaxFallbacks {
		return fmt.Errorf("%d fallback addresses are more than %d: name fewer in peer.fallback", len(addrs), MaxFallbacks)
	}
	for _, addr := range addrs {
		if err := checkAdvertise(addr); err != nil {
			return err
		}
	}
	n.addresses.mu.Lock()
	changed := !slices.Equal(addrs, n.addresses.fallbacks)
	n.addresses.fallbacks = slices.Clone(addrs)
	n.addresses.mu.Unlock()
	if changed {
		n.scheduleAddressUpdate(*n.links.peers.Load()...)
	}
	return nil
}

// linkChanged logs a change of the link to a node. A node that does not answer at all is logged
// through separate events.
func (n *Node) linkChanged(node uint64, before, now link.Status) {
	log := n.log.With("peer", n.cluster.NodeName(node), "address", now.Address)
	switch {
	case now.Address != before.Address && now.Fallback:
		log.Warn("traffic has moved to a fallback link", "event", "link-fallback", "before", before.Address, "reason", string(before.State))
	case now.Address != before.Address:
		log.Info("traffic has moved back to the preferred link", "event", "link-restored")
	case now.State == link.Slow || now.State == link.LosesLarge:
		log.Warn("the link to a node is faulty", "event", "link-faulty", "reason", string(now.State))
	}
}

// findLinkFaults recomputes the result of linkFaults. The node's tick calls it.
func (n *Node) findLinkFaults() {
	var faults []group.LinkFault
	for _, id := range *n.links.peers.Load() {
		if used := n.links.monitor.InUse(id); used.State.Faulty() || !n.net.Connected(id) {
			faults = append(faults, group.LinkFault{Node: id})
		} else if used.Fallback {
			faults = append(faults, group.LinkFault{Node: id, Fallback: true})
		}
	}
	if !slices.Equal(faults, n.linkFaults()) {
		n.links.faults.Store(&faults)
	}
}

func (n *Node) linkFaults() []group.LinkFault { return *n.links.faults.Load() }

// impaired returns the nodes whose current link carries heartbeats but is unusable for data.
func (n *Node) impaired() []uint64 {
	return slices.DeleteFunc(slices.Clone(*n.links.peers.Load()), func(id uint64) bool {
		state := n.links.monitor.InUse(id).State
		return state != link.LosesLarge && state != link.Slow
	})
}

// linkVerified returns when a link to a node was last seen to carry data. The start of this node
// counts as such a time.
func (n *Node) linkVerified(node uint64) time.Duration {
	probed := n.links.monitor.Links(node)
	if len(probed) == 0 {
		return n.opt.Clock() - n.peers.Absence(node)
	}
	at := n.links.opened
	for _, l := range probed {
		at = max(at, l.Verified)
	}
	return at
}

// reachedNow returns the nodes that have answered one of the last two probes over a good link.
func (n *Node) reachedNow() (nodes group.NodeSet) {
	since := n.opt.Clock() - 2*n.probeInterval()
	for _, id := range *n.links.peers.Load() {
		if used := n.links.monitor.InUse(id); used.State == link.Good && used.Heard >= since && n.net.Connected(id) {
			nodes = nodes.With(id)
		}
	}
	return nodes
}

// SetSplitOrder sets which node serves when two data nodes lose contact with each other and both
// reach the witness: the one that comes first in names. Unlisted nodes follow in the order of their
// IDs. All nodes must be given the same order.
func (n *Node) SetSplitOrder(names []string) { n.links.splitOrder.Store(new(slices.Clone(names))) }

// splitWinner returns the one of two nodes that comes first in the split order.
func (n *Node) splitWinner(a, b uint64) uint64 {
	order := n.links.splitOrder.Load()
	if order == nil || len(*order) == 0 {
		return min(a, b)
	}
	rank := func(id uint64) int {
		name := n.cluster.NodeName(id)
		if i := slices.IndexFunc(*order, func(other string) bool { return strings.EqualFold(other, name) }); i >= 0 {
			return i
		}
		return len(*order)
	}
	if cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b)) < 0 {
		return a
	}
	return b
}
