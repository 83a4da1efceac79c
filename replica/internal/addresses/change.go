package addresses

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file changes addresses: this node's own, another node's at an admin's request, and the
// record of either in the cluster log.

const (
	noteAgain    = 5 * time.Second // retry interval for recording an address in the cluster log
	foundTimeout = 5 * time.Second // how long Search waits for the node
)

// Own returns the address (host:port) at which the other nodes reach this node. See
// replica.Node.Address.
func (a *Book) Own() string {
	a.mu.Lock()
	own := a.own
	a.mu.Unlock()
	if s := a.Cluster.State(); own == "" && s.Node(a.Self) != nil {
		return s.Node(a.Self).Address
	}
	return own
}

// Advertise sets the address (host:port) at which the other nodes reach this node, and announces it
// to them. See replica.Node.Advertise.
func (a *Book) Advertise(addr string) error {
	if err := Check(addr); err != nil {
		return err
	}
	before := a.Own()
	a.mu.Lock()
	a.own = addr
	if before != addr && before != "" {
		a.saved.Was, a.dirty = before, true
	}
	a.mu.Unlock()
	if before == addr || before == "" {
		return nil
	}
	a.Log.Info("this node has another address now, and tells the others", "event", "address-changed", "address", addr, "before", before)
	for _, id := range a.Peers.IDs() {
		a.Announce(id)
	}
	a.Moved()
	return nil
}

// Propose updates the cluster log for each node that announces a different address than the
// log has, and is connected at that address. The cluster leader does this for the other nodes. They
// do it for the leader, because a node cannot tell whether its own new address is reachable.
func (a *Book) Propose(ctx context.Context) {
	if time.Since(a.noted) < noteAgain {
		return
	}
	leader := a.ClusterLeader()
	s := a.Cluster.State()
	for _, m := range s.Nodes {
		addr := a.changedAddressToPropose(m, leader, len(s.Nodes) == 1)
		if addr == "" {
			continue
		}
		a.noted = time.Now()
		if len(a.Peers.ConnectedWithout(peers.AddressLog, a.Peers.Gather(ctx))) > 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
		defer cancel()
		_, errno, err := a.Cluster.Propose(ctx, cluster.Command{Do: cluster.AddressNode, Node: &cluster.Member{ID: m.ID, Address: addr}})
		if err != nil || errno != volume.OK {
			a.Log.Debug("cannot note a node's address; retrying", "peer", m.Name, "err", err)
			return
		}
	}
}

// changedAddressToPropose returns the address that this node should record in the cluster log for a member, or ""
// if there is none.
func (a *Book) changedAddressToPropose(m cluster.Member, leader uint64, alone bool) string {
	if m.ID == a.Self {
		if own := a.Own(); alone && own != m.Address {
			return own
		}
		return ""
	}
	if leader != a.Self && leader != m.ID {
		return ""
	}
	addr, _ := a.where(m)
	a.mu.Lock()
	told := a.told[m.ID]
	a.mu.Unlock()
	if addr == m.Address || addr != told || !a.Net.Connected(m.ID) || a.Net.Address(m.ID) != addr {
		return ""
	}
	return addr
}

// Search makes this node search for another node at addr (host:port), an address supplied by an
// admin, and returns once that node is connected. See replica.Node.SetAddress.
func (a *Book) Search(ctx context.Context, name, addr string) error {
	s := a.Cluster.State()
	if len(s.Nodes) == 0 {
		s.Nodes = a.Peers.Joined
	}
	m := s.NodeNamed(name)
	switch {
	case m == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", name)
	case m.ID == a.Self:
		return fmt.Errorf("node %q is this one, and announces its own address, %s: to change it, set peer.advertise in trinas.toml, "+
			"then systemctl restart trinas", name, a.Own())
	case a.Net.Connected(m.ID):
		return fmt.Errorf("node %q is connected, at %s: there is nothing to do. To have the others use another address of it, set peer.advertise there",
			name, a.Net.Address(m.ID))
	}
	if err := Check(addr); err != nil {
		return err
	}
	a.mu.Lock()
	a.hint(m.ID, addr)
	a.mu.Unlock()
	if err := a.save(); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, foundTimeout)
	defer cancel()
	for try := 0; !a.Net.Connected(m.ID); try++ {
		if a.Pause(waiting, try) == nil {
			continue
		}
		if err := a.answersAt(ctx, addr); err != nil {
			return fmt.Errorf("node %q does not answer at %s: %w; see whether that is its address and its agent runs. This node keeps looking for it there",
				name, addr, err)
		}
		return fmt.Errorf("what answers at %s has not authenticated as node %q: journalctl -u trinas has the details. This node keeps looking for it there",
			addr, name)
	}
	return nil
}

// Trouble describes a problem with a node's address, and the remedy. Both are "" if there is
// no problem.
func (a *Book) Trouble(m cluster.Member) (what, do string) {
	if m.ID == a.Self {
		if own := a.Own(); own != m.Address {
			return a.notNoted(m, own)
		}
		return "", ""
	}
	addr, more := a.where(m)
	a.mu.Lock()
	told, refused := a.told[m.ID], !a.refused[m.ID].IsZero()
	a.mu.Unlock()
	switch {
	case m.Pending != 0 || m.Lost != 0:
		return "", ""
	case !a.Net.Connected(m.ID):
		return "is not found at " + strings.Join(append([]string{addr}, more...), ", "),
			fmt.Sprintf("see whether its agent runs; if it has another address now: trinas node address %s ADDRESS", m.Name)
	case !a.Net.Reached(m.ID):
		return fmt.Sprintf("does not connect to this node, which is at %s", a.Own()),
			fmt.Sprintf("upgrade it, if its agent is older than this one; else, on %s: trinas node address %s %s", m.Name, a.Name, a.Own())
	case refused:
		return fmt.Sprintf("advertises %s, which is unreachable from here; it is connected at %s", told, a.Net.Address(m.ID)),
			"correct peer.advertise there, or open the firewall"
	case addr != m.Address:
		return a.notNoted(m, addr)
	}
	return "", ""
}

// notNoted explains why the cluster log does not have a node's new address yet.
func (a *Book) notNoted(m cluster.Member, now string) (what, do string) {
	for _, other := range a.Cluster.State().Nodes {
		if other.ID != m.ID && other.Address == now && (other.ID == a.Self || a.Net.Connected(other.ID)) {
			return fmt.Sprintf("advertises %s, which the cluster has noted for %s", now, other.Name),
				fmt.Sprintf("unless the two have just exchanged their addresses, correct peer.advertise on %s, and restart its agent", m.Name)
		}
	}
	what = fmt.Sprintf("is at %s now, and the cluster has noted %s", now, m.Address)
	if a.ClusterLeader() == 0 {
		return what, "this resolves automatically when a majority of the nodes is connected"
	}
	var old []uint64
	for _, id := range a.Peers.IDs() {
		if r, ok := a.Peers.Recent(id); ok && a.Net.Connected(id) && !peers.AddressLog.ShownBy(id, r) {
			old = append(old, id)
		}
	}
	if len(old) > 0 {
		return what, "upgrade " + strings.Join(a.Cluster.NodeNames(old), ", ") + ", whose version cannot record address changes"
	}
	return what, "this resolves automatically in a few seconds"
}

// Of returns a member's address for display.
func (a *Book) Of(m cluster.Member) string {
	if m.ID == a.Self {
		return a.Own()
	}
	addr, _ := a.where(m)
	return addr
}

// MaxFallbacks is how many addresses a node may advertise in addition to its preferred one.
const MaxFallbacks = transport.MaxLinks - 1

// AdvertiseFallbacks sets additional addresses (host:port) of this node, in order of preference.
// See replica.Node.AdvertiseFallbacks.
func (a *Book) AdvertiseFallbacks(addrs []string) error {
	if len(addrs) > MaxFallbacks {
		return fmt.Errorf("%d fallback addresses are more than %d: name fewer in peer.fallback", len(addrs), MaxFallbacks)
	}
	for _, addr := range addrs {
		if err := Check(addr); err != nil {
			return err
		}
	}
	a.mu.Lock()
	changed := !slices.Equal(addrs, a.fallbacks)
	a.fallbacks = slices.Clone(addrs)
	a.mu.Unlock()
	if changed {
		a.Announce(a.Peers.IDs()...)
	}
	return nil
}
