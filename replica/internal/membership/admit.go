package membership

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/addresses"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/remote"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Admit handles a join request (transport.Options.Join). It runs all checks before it proposes the
// new member to the cluster, so a refusal changes nothing.
func (rg *Registry) Admit(ctx context.Context, remote net.Addr, raw []byte) ([]byte, error) {
	var r joinRequest
	if err := json.Unmarshal(raw, &r); err != nil {
		return nil, errors.New("the request cannot be decoded: install the same version of trinas on both nodes")
	}
	if rg.Diskless {
		return nil, fmt.Errorf("node %s runs without its data disk, and cannot admit nodes: name the address of another node", rg.Name)
	}
	hash := cluster.HashSecret(r.Secret)
	if r.Format == settingsFormat && !rg.Witness {
		return rg.answerSettings(ctx, hash, r.Name)
	}
	if err := rg.checkJoin(r); err != nil {
		return nil, err
	}
	if err := rg.checkToken(ctx, hash, r.Name); err != nil {
		return nil, err
	}
	rg.awaitRemoval(ctx, r, hash)
	if r.Witness {
		if err := rg.checkWitness(ctx, hash); err != nil {
			return nil, err
		}
	}
	before := rg.Cluster.State()
	// Sign once as a trial, with the ID that the node would get, so that a key that cannot be
	// signed does not use up the token.
	if _, err := transport.SignNode([]byte(before.CA), []byte(before.CAKey), []byte(r.CSR), before.NextNode, rg.Identity().Transport().Cluster, rg.WallClock()); err != nil {
		return nil, fmt.Errorf("sign the node's key: %w", err)
	}
	reach, cancel := context.WithTimeout(ctx, addresses.ReachTimeout)
	err := rg.Reach(reach, r.Address)
	cancel()
	if err != nil {
		return nil, fmt.Errorf("node %q cannot connect back to %s: %w: open the port in the firewall, or set peer.advertise "+
			"to an address that the other nodes reach", rg.Name, r.Address, err)
	}
	_, errno, err := rg.Cluster.Propose(ctx, cluster.Command{Do: cluster.AddNode,
		Node: &cluster.Member{Name: r.Name, Address: r.Address, Witness: r.Witness}, Token: &cluster.Token{Hash: hash}})
	if err != nil {
		return nil, err
	}
	s := rg.Cluster.State()
	switch errno {
	case volume.OK:
	case volume.EACCES:
		return nil, s.Refusal(hash, r.Name, time.Now())
	case volume.EEXIST:
		return nil, rg.conflict(s, r)
	default:
		return nil, fmt.Errorf("the cluster has the maximum of %d nodes", cluster.MaxNodes)
	}
	t := s.Token(hash)
	if t == nil || s.Node(t.Node) == nil {
		return nil, fmt.Errorf("node %q was removed meanwhile: try again", r.Name)
	}
	cert, err := transport.SignNode([]byte(s.CA), []byte(s.CAKey), []byte(r.CSR), t.Node, rg.Identity().Transport().Cluster, rg.WallClock())
	if err != nil {
		return nil, fmt.Errorf("sign the node's key: %w", err)
	}
	rg.Log.Info("node admitted", "event", "node-joined", "name", r.Name, "address", r.Address, "from", remote.String())
	return json.Marshal(joinAnswer{Cluster: s.Cluster, ClusterName: s.Name, Node: t.Node, CA: s.CA,
		Cert: string(cert), Peers: s.Nodes, Keys: rg.Identity().Keys})
}

// removalWait bounds awaitRemoval, so that a refusal reaches the joining node before it gives up.
const removalWait = 5 * time.Second

// awaitRemoval waits while the name or the address in a request belongs to a member that is about to be
// removed. That removal runs in the background, and a script may join the successor right after a forced
// recovery. A token for a replacement needs no wait, because it takes the member's place.
func (rg *Registry) awaitRemoval(ctx context.Context, r joinRequest, hash string) {
	ctx, cancel := context.WithTimeout(ctx, removalWait)
	defer cancel()
	for try := 0; ; try++ {
		s := rg.Cluster.State()
		t := s.Token(hash)
		isInTheWay := func(m cluster.Member) bool {
			return (strings.EqualFold(m.Name, r.Name) || m.Address == r.Address) && (m.Lost != 0 || s.Emptied(m.ID)) && m.ID != t.Replaces
		}
		if t == nil || !slices.ContainsFunc(s.Nodes, isInTheWay) || rg.Pause(ctx, try) != nil {
			return
		}
	}
}

// checkToken refuses a request with an invalid token before any work is done for it. Otherwise
// anyone could make this node connect to an arbitrary address or write to the cluster log. If the
// token is unknown, checkToken catches up and looks again, because another node may have just
// created it.
func (rg *Registry) checkToken(ctx context.Context, hash, name string) error {
	for asked := false; ; asked = true {
		s := rg.Cluster.State()
		t := s.Token(hash)
		switch {
		case t != nil && s.Good(t, time.Now().UnixNano()) && (t.For == "" || strings.EqualFold(t.For, name)):
			return nil
		case t != nil || asked:
			return s.Refusal(hash, name, time.Now())
		}
		if err := rg.Cluster.CatchUp(ctx); err != nil {
			return err
		}
	}
}

// checkJoin validates the fields of a join request. It checks the format version first, because the
// other fields may have a different meaning in another format.
func (rg *Registry) checkJoin(r joinRequest) error {
	if rg.Witness {
		return fmt.Errorf("node %s is a witness, which cannot admit nodes: name the address of a node with data", rg.Name)
	}
	if r.Format != joinFormatOf(r.Witness) {
		older := "this node"
		if r.Format > joinFormat {
			older = "node " + rg.Name
		}
		return fmt.Errorf("this node runs trinas %s, node %s runs %s, and %w: upgrade %s",
			orUnknown(r.Version), rg.Name, orUnknown(rg.Version), remote.ErrJoinFormat, older)
	}
	if d := time.Until(time.Unix(0, r.Time)); d.Abs() > maxClockSkew {
		way := "ahead of"
		if d < 0 {
			way = "behind"
		}
		return fmt.Errorf("the clock of this node is %s %s node %s's: synchronize them (timedatectl, chrony), then join again",
			d.Abs().Round(time.Second), way, rg.Name)
	}
	// The first release omits the secret if this node's certificate looks expired to it.
	if r.Secret == "" {
		return fmt.Errorf("this node runs trinas %s, which refuses the certificate of node %s for its dates: upgrade this node, then join again",
			orUnknown(r.Version), rg.Name)
	}
	if !peers.KeyRenewal.AllowsJoin(&r.Offer) && rg.Cluster.State().Keys != nil {
		// The node could not authenticate members that were down during the renewal and have
		// returned, and it would block the next renewal.
		return fmt.Errorf("this node runs trinas %s, which cannot join a cluster whose keys were renewed: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := rg.Cluster.State(); s.HadSetting() && !peers.Protection.AllowsJoin(&r.Offer) {
		return fmt.Errorf("this node runs trinas %s, which knows no trash, restore points or mirrors, and the cluster uses them: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := rg.Cluster.State(); s.HadQuota() && !peers.Quotas.AllowsJoin(&r.Offer) {
		return fmt.Errorf("this node runs trinas %s, which knows no quotas, and the cluster has or had one: upgrade it, then join again", orUnknown(r.Version))
	}
	if s := rg.Cluster.State(); s.HadWitness() && !peers.Witnesses.AllowsJoin(&r.Offer) {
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
func (rg *Registry) conflict(s cluster.State, r joinRequest) error {
	for _, m := range s.Nodes {
		there := m.ID == rg.Self || rg.Net.Connected(m.ID)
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
		return fmt.Errorf("%s, and not connected. If this machine was reinstalled and still has that node's data disk, mount that and run trinas node resume. "+
			"If it takes that node's place without the disk, type on node %s: trinas node replace %s; "+
			"then here the line that it prints. Else %s", what, rg.Name, m.Name, other)
	}
	return errors.New("the name or the address was a member's: try again")
}

func orUnknown(version string) string {
	if version == "" {
		return "of an unknown version"
	}
	return version
}

// checkWitness refuses a witness's join request if the witness would be harmful or useless. hash
// identifies the join token.
func (rg *Registry) checkWitness(ctx context.Context, hash string) error {
	s := rg.Cluster.State()
	var replaces uint64
	if t := s.Token(hash); t != nil {
		replaces = t.Replaces
	}
	if w := s.Witness(); w != nil && w.ID != replaces {
		return fmt.Errorf("the cluster has a witness, %s, and a second one adds nothing: to take its place, join by the line that trinas node replace %s prints", w.Name, w.Name)
	}
	for i := range s.Volumes {
		if v := &s.Volumes[i]; slices.Contains(v.Replicas, replaces) && !s.IsWitness(replaces) && !s.TakesWitness(quorum.Without(v.Replicas, replaces)) {
			return fmt.Errorf("a witness cannot take the place of node %s in volume %q, because a witness needs exactly two nodes with data: join without --witness",
				rg.Cluster.NodeName(replaces), v.Name)
		}
	}
	if s.HadWitness() {
		return nil
	}
	reports := rg.Peers.Gather(ctx)
	for _, m := range s.Joined() {
		switch r, answers := reports[m.ID]; {
		case answers && !peers.Witnesses.ShownBy(m.ID, r):
			return peers.Witnesses.MissingOn(m.Name)
		case !answers && m.ID != rg.Self && m.ID != replaces && m.Lost == 0:
			return fmt.Errorf("node %s does not answer, and may be of a version that knows no witness: start it, or have the witness take its place "+
				"(trinas node replace %s)", m.Name, m.Name)
		}
	}
	return nil
}
