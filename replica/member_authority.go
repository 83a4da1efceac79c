package replica

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"

	"trinas/replica/transport"
	"trinas/replica/volume"
)

// RenewKeys gives the cluster a new authority, so that the former one's key, of which every node has a copy, is good for nothing any more. The members
// have certificates by the new one within seconds, and those that are off when they are back (Keys).
func (n *Node) RenewKeys(ctx context.Context) error {
	if err := n.catchUp(ctx); err != nil {
		return fmt.Errorf("renew the cluster's keys: %w", err)
	}
	keys, err := n.allKeys(ctx)
	if err != nil {
		return fmt.Errorf("the cluster's keys cannot be renewed yet: %w", err)
	}
	ca, caKey, err := transport.NewCA(n.identity.transport().Cluster, n.identity.ClusterName, n.opt.WallClock())
	if err != nil {
		return err
	}
	_, errno, err := n.command(ctx, cluster.Command{Do: cluster.RenewAuthority, Authority: &cluster.Authority{CA: string(ca), CAKey: string(caKey), Keys: keys}})
	if err == nil && errno != volume.OK {
		err = errors.New("a node has joined meanwhile: try again")
	}
	if err != nil {
		return fmt.Errorf("renew the cluster's keys: %w", err)
	}
	n.log.Info("the cluster has new keys: copies of the former ones are good for nothing", "event", "keys-renewed", "authority", transport.Fingerprint(ca))
	if err := n.keepKeys(); err != nil {
		n.log.Debug("this node has no certificate by the new keys yet; keysLoop tries on", "err", err)
	}
	return nil
}

// allKeys is what all members are known by. Who has told it is of a version that can change over to a new
// authority. One that is off counts as one of the first release until somebody has heard its key.
func (n *Node) allKeys(ctx context.Context) (map[uint64]string, error) {
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	s, own := n.cluster.State(), n.own.Load()
	keys := n.keysKnown(own, &s)
	for _, m := range s.Nodes {
		r, answers := reports[m.ID]
		switch {
		case m.ID == n.id:
		case answers && !featureKeyRenewal.shownBy(m.ID, r):
			return nil, featureKeyRenewal.missingOn(m.Name)
		case !answers && n.net.Connected(m.ID):
			return nil, fmt.Errorf("node %s does not answer: try again, or see trinas status", m.Name)
		case keys[m.ID] == "" && m.Pending != 0:
			return nil, fmt.Errorf("node %s is joining: wait until it has arrived (trinas status)", m.Name)
		case keys[m.ID] == "":
			return nil, fmt.Errorf("node %s is not connected, and may run a version that the new keys would lock out: start it, and upgrade it, or take it "+
				"out of the cluster (trinas node remove %s)", m.Name, m.Name)
		}
	}
	return keys, nil
}

// renewInTime is a duty of the node that leads the cluster's group: the authority's certificate has an end too. What hinders it may pass
// in the 15 years that are left then.
func (n *Node) renewInTime() error {
	s := n.cluster.State()
	if !n.leads(cluster.Group) || s.CA == "" || n.authority.facts(s.CA).ends.Sub(n.opt.WallClock()) > transport.CALife/2 ||
		n.clocksOff()[n.id] != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	return n.RenewKeys(ctx)
}

// Keys says who has a certificate by the cluster's present authority.
type Keys struct {
	Authority string     `json:"authority"` // SHA-256 of its certificate
	Ends      time.Time  `json:"ends"`      // of that; it is renewed long before
	Nodes     []NodeKeys `json:"nodes"`     // by number
}

// NodeKeys is a node's part in it. Renewed is false, and CertificateEnds zero, of one that does not answer.
type NodeKeys struct {
	Node            string    `json:"node"`
	Answers         bool      `json:"answers"`
	Renewed         bool      `json:"renewed"` // its certificate is by the present authority
	CertificateEnds time.Time `json:"certificate_ends"`
}

// Keys asks the other nodes.
func (n *Node) Keys(ctx context.Context) Keys {
	reports := n.gatherReports(ctx, leaderWait, leaderWait)
	reports[n.id] = n.ownReport()
	s := n.cluster.State()
	out := Keys{Authority: transport.Fingerprint([]byte(s.CA)), Ends: certificateEnds(s.CA), Nodes: []NodeKeys{}}
	for _, m := range s.Nodes {
		r, answers := reports[m.ID]
		out.Nodes = append(out.Nodes, NodeKeys{Node: m.Name, Answers: answers, Renewed: answers && r.Authority == out.Authority, CertificateEnds: r.CertificateEnds})
	}
	return out
}
