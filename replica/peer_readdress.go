package replica

import (
	"context"
	"fmt"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// This file changes addresses: this node's own, another node's at an admin's request, and the
// record of either in the cluster log.

const (
	noteAgain    = 5 * time.Second // retry interval for recording an address in the cluster log
	foundTimeout = 5 * time.Second // how long SetAddress waits for the node
)

// Address returns the address (host:port) at which the other nodes reach this node. It returns ""
// if none was advertised and the cluster log has none yet.
func (n *Node) Address() string {
	n.addresses.mu.Lock()
	own := n.addresses.own
	n.addresses.mu.Unlock()
	if s := n.cluster.State(); own == "" && s.Node(n.id) != nil {
		return s.Node(n.id).Address
	}
	return own
}

// Advertise sets the address (host:port) at which the other nodes reach this node, and announces it
// to them. It applies until the next call.
func (n *Node) Advertise(addr string) error {
	if err := checkAdvertise(addr); err != nil {
		return err
	}
	before := n.Address()
	a := &n.addresses
	a.mu.Lock()
	a.own = addr
	if before != addr && before != "" {
		a.saved.Was, a.dirty = before, true
	}
	a.mu.Unlock()
	if before == addr || before == "" {
		return nil
	}
	n.log.Info("this node has another address now, and tells the others", "event", "address-changed", "address", addr, "before", before)
	for _, id := range n.peers.IDs() {
		n.scheduleAddressUpdate(id)
	}
	env.Signal(a.moved)
	return nil
}

// noteAddresses updates the cluster log for each node that announces a different address than the
// log has, and is connected at that address. The cluster leader does this for the other nodes. They
// do it for the leader, because a node cannot tell whether its own new address is reachable.
func (n *Node) noteAddresses(ctx context.Context) {
	g := n.group(cluster.Group)
	if g == nil || time.Since(n.addresses.noted) < noteAgain {
		return
	}
	leader := g.Leader()
	s := n.cluster.State()
	for _, m := range s.Nodes {
		addr := n.changedAddressToPropose(m, leader, len(s.Nodes) == 1)
		if addr == "" {
			continue
		}
		n.addresses.noted = time.Now()
		if len(n.peers.ConnectedWithout(peers.AddressLog, n.peers.Gather(ctx))) > 0 {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
		defer cancel()
		_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.AddressNode, Node: &cluster.Member{ID: m.ID, Address: addr}})
		if err != nil || errno != volume.OK {
			n.log.Debug("cannot note a node's address; retrying", "peer", m.Name, "err", err)
			return
		}
	}
}

// changedAddressToPropose returns the address that this node should record in the cluster log for a member, or ""
// if there is none.
func (n *Node) changedAddressToPropose(m cluster.Member, leader uint64, alone bool) string {
	if m.ID == n.id {
		if own := n.Address(); alone && own != m.Address {
			return own
		}
		return ""
	}
	if leader != n.id && leader != m.ID {
		return ""
	}
	addr, _ := n.addresses.where(m)
	n.addresses.mu.Lock()
	told := n.addresses.told[m.ID]
	n.addresses.mu.Unlock()
	if addr == m.Address || addr != told || !n.net.Connected(m.ID) || n.net.Address(m.ID) != addr {
		return ""
	}
	return addr
}

// SetAddress makes this node search for another node at addr (host:port), an address supplied by an
// admin, and returns once that node is connected. It needs no cluster leader. An error explains why
// the node has not been found yet; this node keeps trying the address regardless.
func (n *Node) SetAddress(ctx context.Context, name, addr string) error {
	s := n.cluster.State()
	if len(s.Nodes) == 0 {
		s.Nodes = n.identity.Peers
	}
	m := s.NodeNamed(name)
	switch {
	case m == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", name)
	case m.ID == n.id:
		return fmt.Errorf("node %q is this one, and announces its own address, %s: to change it, set peer.advertise in trinas.toml, "+
			"then systemctl restart trinas", name, n.Address())
	case n.net.Connected(m.ID):
		return fmt.Errorf("node %q is connected, at %s: there is nothing to do. To have the others use another address of it, set peer.advertise there",
			name, n.net.Address(m.ID))
	}
	if err := checkAdvertise(addr); err != nil {
		return err
	}
	n.addresses.mu.Lock()
	n.addresses.hint(m.ID, addr)
	n.addresses.mu.Unlock()
	if err := n.addresses.save(); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, foundTimeout)
	defer cancel()
	for try := 0; !n.net.Connected(m.ID); try++ {
		if n.env.Pause(waiting, try) == nil {
			continue
		}
		if err := n.answersAt(ctx, addr); err != nil {
			return fmt.Errorf("node %q does not answer at %s: %w; see whether that is its address and its agent runs. This node keeps looking for it there",
				name, addr, err)
		}
		return fmt.Errorf("what answers at %s has not authenticated as node %q: journalctl -u trinas has the details. This node keeps looking for it there",
			addr, name)
	}
	return nil
}

// addressTrouble describes a problem with a node's address, and the remedy. Both are "" if there is
// no problem.
func (n *Node) addressTrouble(m cluster.Member) (what, do string) {
	if m.ID == n.id {
		if own := n.Address(); own != m.Address {
			return n.notNoted(own, m.Address)
		}
		return "", ""
	}
	a := &n.addresses
	addr, more := a.where(m)
	a.mu.Lock()
	told, refused := a.told[m.ID], !a.refused[m.ID].IsZero()
	a.mu.Unlock()
	switch {
	case m.Pending != 0 || m.Lost != 0:
		return "", ""
	case !n.net.Connected(m.ID):
		return "is not found at " + strings.Join(append([]string{addr}, more...), ", "),
			fmt.Sprintf("see whether its agent runs; if it has another address now: trinas node address %s ADDRESS", m.Name)
	case !n.net.Reached(m.ID):
		return fmt.Sprintf("does not connect to this node, which is at %s", n.Address()),
			fmt.Sprintf("upgrade it, if its agent is older than this one; else, on %s: trinas node address %s %s", m.Name, n.identity.Name, n.Address())
	case refused:
		return fmt.Sprintf("advertises %s, which is unreachable from here; it is connected at %s", told, n.net.Address(m.ID)),
			"correct peer.advertise there, or open the firewall"
	case addr != m.Address:
		return n.notNoted(addr, m.Address)
	}
	return "", ""
}

// notNoted explains why the cluster log does not have a node's new address yet.
func (n *Node) notNoted(now, before string) (what, do string) {
	what = fmt.Sprintf("is at %s now, and the cluster has noted %s", now, before)
	if n.leaderOf(cluster.Group) == 0 {
		return what, "this resolves automatically when a majority of the nodes is connected"
	}
	var old []uint64
	for _, id := range n.peers.IDs() {
		if r, ok := n.peers.Recent(id); ok && n.net.Connected(id) && !peers.AddressLog.ShownBy(id, r) {
			old = append(old, id)
		}
	}
	if len(old) > 0 {
		return what, "upgrade " + strings.Join(n.cluster.NodeNames(old), ", ") + ", whose version cannot record address changes"
	}
	return what, "this resolves automatically in a few seconds"
}

// addressOf returns a member's address for display.
func (n *Node) addressOf(m cluster.Member) string {
	if m.ID == n.id {
		return n.Address()
	}
	addr, _ := n.addresses.where(m)
	return addr
}
