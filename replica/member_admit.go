package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// admit handles a join request (transport.Options.Join). It runs all checks before it proposes the
// new member to the cluster, so a refusal changes nothing.
func (n *Node) admit(ctx context.Context, remote net.Addr, raw []byte) ([]byte, error) {
	var r joinRequest
	if err := json.Unmarshal(raw, &r); err != nil {
		return nil, errors.New("the request cannot be decoded: install the same version of trinas on both nodes")
	}
	hash := cluster.HashSecret(r.Secret)
	if r.Format == settingsFormat && !n.IsWitness() {
		return n.answerSettings(ctx, hash, r.Name)
	}
	if err := n.checkJoin(r); err != nil {
		return nil, err
	}
	if err := n.checkToken(ctx, hash, r.Name); err != nil {
		return nil, err
	}
	if r.Witness {
		if err := n.checkWitness(ctx, hash); err != nil {
			return nil, err
		}
	}
	before := n.cluster.State()
	// Sign once as a trial, with the ID that the node would get, so that a key that cannot be
	// signed does not use up the token.
	if _, err := transport.SignNode([]byte(before.CA), []byte(before.CAKey), []byte(r.CSR), before.NextNode, n.identity.Transport().Cluster, n.opt.WallClock()); err != nil {
		return nil, fmt.Errorf("sign the node's key: %w", err)
	}
	reach, cancel := context.WithTimeout(ctx, addresses.ReachTimeout)
	err := n.opt.Reach(reach, r.Address)
	cancel()
	if err != nil {
		return nil, fmt.Errorf("node %q cannot connect back to %s: %w: open the port in the firewall, or set peer.advertise "+
			"to an address that the other nodes reach", n.identity.Name, r.Address, err)
	}
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.AddNode,
		Node: &cluster.Member{Name: r.Name, Address: r.Address, Witness: r.Witness}, Token: &cluster.Token{Hash: hash}})
	if err != nil {
		return nil, err
	}
	s := n.cluster.State()
	switch errno {
	case volume.OK:
	case volume.EACCES:
		return nil, s.Refusal(hash, r.Name, time.Now())
	case volume.EEXIST:
		return nil, n.conflict(s, r)
	default:
		return nil, fmt.Errorf("the cluster has the maximum of %d nodes", cluster.MaxNodes)
	}
	t := s.Token(hash)
	if t == nil || s.Node(t.Node) == nil {
		return nil, fmt.Errorf("node %q was removed meanwhile: try again", r.Name)
	}
	cert, err := transport.SignNode([]byte(s.CA), []byte(s.CAKey), []byte(r.CSR), t.Node, n.identity.Transport().Cluster, n.opt.WallClock())
	if err != nil {
		return nil, fmt.Errorf("sign the node's key: %w", err)
	}
	n.log.Info("node admitted", "event", "node-joined", "name", r.Name, "address", r.Address, "from", remote.String())
	return json.Marshal(joinAnswer{Cluster: s.Cluster, ClusterName: s.Name, Node: t.Node, CA: s.CA,
		Cert: string(cert), Peers: s.Nodes, Keys: n.keys.Identity().Keys})
}

// checkToken refuses a request with an invalid token before any work is done for it. Otherwise
// anyone could make this node connect to an arbitrary address or write to the cluster log. If the
// token is unknown, checkToken catches up and looks again, because another node may have just
// created it.
func (n *Node) checkToken(ctx context.Context, hash, name string) error {
	for asked := false; ; asked = true {
		s := n.cluster.State()
		t := s.Token(hash)
		switch {
		case t != nil && s.Good(t, time.Now().UnixNano()) && (t.For == "" || strings.EqualFold(t.For, name)):
			return nil
		case t != nil || asked:
			return s.Refusal(hash, name, time.Now())
		}
		if err := n.cluster.CatchUp(ctx); err != nil {
			return err
		}
	}
}

// checkJoin validates the fields of a join request. It checks the format version first, because the
// other fields may have a different meaning in another format.
func (n *Node) checkJoin(r joinRequest) error {
	if n.IsWitness() {
		return fmt.Errorf("node %s is a witness, which cannot admit nodes: name the address of a node with data", n.identity.Name)
	}
	if r.Format != joinFormatOf(r.Witness) {
		older := "this node"
		if r.Format > joinFormat {
			older = "node " + n.identity.Name
		}
		return fmt.Errorf("this node runs trinas %s, node %s runs %s, and they cannot join with each other: upgrade %s",
			orUnknown(r.Version), n.identity.Name, orUnknown(n.opt.Version), older)
	}
	if d := time.Until(time.Unix(0, r.Time)); d.Abs() > maxClockSkew {
		way := "ahead of"
		if d < 0 {
			way = "behind"
		}
		return fmt.Errorf("the clock of this node is %s %s node %s's: synchronize them (timedatectl, chrony), then join again",
			d.Abs().Round(time.Second), way, n.identity.Name)
	}
	// The first release omits the secret if this node's certificate looks expired to it.
	if r.Secret == "" {
		return fmt.Errorf("this node runs trinas %s, which refuses the certificate of node %s for its dates: upgrade this node, then join again",
			orUnknown(r.Version), n.identity.Name)
	}
	if !peers.KeyRenewal.AllowsJoin(&r.Offer) && n.cluster.State().Keys != nil {
		// The node could not authenticate members that were down during the renewal and have
		// returned, and it would block the next renewal.
		return fmt.Errorf("this node runs trinas %s, which cannot join a cluster whose keys were renewed: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := n.cluster.State(); s.HadSetting() && !peers.Protection.AllowsJoin(&r.Offer) {
		return fmt.Errorf("this node runs trinas %s, which knows no trash, restore points or mirrors, and the cluster uses them: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := n.cluster.State(); s.HadQuota() && !peers.Quotas.AllowsJoin(&r.Offer) {
		return fmt.Errorf("this node runs trinas %s, which knows no quotas, and the cluster has or had one: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := n.cluster.State(); s.HadWitness() && !peers.Witnesses.AllowsJoin(&r.Offer) {
		return fmt.Errorf("this node runs trinas %s, which knows no witness, and the cluster has or had one: upgrade it, then join again", orUnknown(r.Version))
	}
	if err := catalog.CheckName("node", r.Name); err != nil {
		return err
	}
	if _, _, err := net.SplitHostPort(r.Address); err != nil {
		return fmt.Errorf("address %q: set peer.advertise to host:port", r.Address)
	}
	return nil
}

// conflict returns an error that names the member whose name or address a joining node has
// requested. If that member is not connected, it is usually the same machine before a
// reinstallation.
func (n *Node) conflict(s cluster.State, r joinRequest) error {
	for _, m := range s.Nodes {
		there := m.ID == n.id || n.net.Connected(m.ID)
		what, other := fmt.Sprintf("a node named %q is a member already, at %s", m.Name, m.Address), "choose another name (--node)"
		switch {
		case strings.EqualFold(m.Name, r.Name):
		case m.Address == r.Address:
			what, other = fmt.Sprintf("the address %s is member %q's", m.Address, m.Name), "set peer.advertise to this node's own"
		default:
			continue
		}
		if there {
			return fmt.Errorf("%s, and connected: %s, or see trinas status", what, other)
		}
		return fmt.Errorf("%s, and not connected. If this machine takes its place, as after a new installation, type on node %s: trinas node replace %s; "+
			"then here the line that it prints. Else %s", what, n.identity.Name, m.Name, other)
	}
	return errors.New("the name or the address was a member's: try again")
}

func orUnknown(version string) string {
	if version == "" {
		return "of an unknown version"
	}
	return version
}

// dialOnce checks that a joining node is reachable by opening and closing a TCP connection.
func dialOnce(ctx context.Context, addr string) error {
	var dialer net.Dialer
	c, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	return c.Close()
}
