package keys

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/status"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// Renew replaces the cluster's certificate authority (CA). See replica.Node.RenewKeys.
func (k *Store) Renew(ctx context.Context) error {
	if err := k.Cluster.CatchUp(ctx); err != nil {
		return fmt.Errorf("renew the cluster's keys: %w", err)
	}
	keys, err := k.allKeys(ctx)
	if err != nil {
		return fmt.Errorf("the cluster's keys cannot be renewed yet: %w", err)
	}
	ca, caKey, err := transport.NewCA(k.own.Load().Transport().Cluster, k.ClusterName, k.WallClock())
	if err != nil {
		return err
	}
	_, errno, err := k.Cluster.Propose(ctx, cluster.Command{Do: cluster.RenewAuthority, Authority: &cluster.Authority{CA: string(ca), CAKey: string(caKey), Keys: keys}})
	if err == nil && errno != volume.OK {
		err = errors.New("a node has joined meanwhile: try again")
	}
	if err != nil {
		return fmt.Errorf("renew the cluster's keys: %w", err)
	}
	k.Log.Info("the cluster has new keys: copies of the previous ones are no longer valid", "event", "keys-renewed", "authority", transport.Fingerprint(ca))
	if err := k.update(); err != nil {
		k.Log.Debug("this node has no certificate from the new CA yet; retrying", "err", err)
	}
	return nil
}

// allKeys returns the key fingerprints of all members, or an error if a member might not support a
// change of CA. A node that has reported its key runs a version that supports it. A node that is
// down is assumed to run the first release unless some node has learned its key.
func (k *Store) allKeys(ctx context.Context) (map[uint64]string, error) {
	reports := k.Peers.GatherPatiently(ctx)
	s, own := k.Cluster.State(), k.own.Load()
	keys := k.known(own, &s)
	for _, m := range s.Nodes {
		r, answers := reports[m.ID]
		switch {
		case m.ID == k.Self:
		case answers && !peers.KeyRenewal.ShownBy(m.ID, r):
			return nil, peers.KeyRenewal.MissingOn(m.Name)
		case !answers && k.Peers.Net.Connected(m.ID):
			return nil, fmt.Errorf("node %s does not answer: try again, or see trinas status", m.Name)
		case keys[m.ID] == "" && m.Pending != 0:
			return nil, fmt.Errorf("node %s is joining: wait until it has joined (trinas status)", m.Name)
		case keys[m.ID] == "":
			return nil, fmt.Errorf("node %s is not connected, and may run a version that the new keys would lock out: start it, and upgrade it, or take it "+
				"out of the cluster (trinas node remove %s)", m.Name, m.Name)
		}
	}
	return keys, nil
}

// renewInTime renews the CA once half of its certificate's lifetime has passed. Only the leader of
// the cluster group does so. That leaves 15 years for any obstacle to the renewal to go away.
func (k *Store) renewInTime() error {
	s := k.Cluster.State()
	if !k.LeadsCluster() || s.CA == "" || k.authority.facts(s.CA).ends.Sub(k.WallClock()) > transport.CALife/2 ||
		k.Peers.ClocksOff()[k.Self] != 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), catalog.Timeout)
	defer cancel()
	return k.Renew(ctx)
}

// Keys reports which nodes have a certificate from the cluster's current CA.
type Keys struct {
	Authority string     `json:"authority"` // SHA-256 of the CA certificate
	Ends      time.Time  `json:"ends"`      // its expiry; the CA is renewed long before that
	Nodes     []NodeKeys `json:"nodes"`     // sorted by node ID
}

// NodeKeys is one node's entry in Keys. If the node does not respond, Renewed is false and
// CertificateEnds is zero.
type NodeKeys struct {
	Node            string    `json:"node"`
	Answers         bool      `json:"answers"`
	Renewed         bool      `json:"renewed"` // its certificate is from the current CA
	CertificateEnds time.Time `json:"certificate_ends"`
}

// Progress queries the other nodes and returns the certificate status of every member.
func (k *Store) Progress(ctx context.Context) Keys {
	reports := k.Peers.GatherPatiently(ctx)
	var own status.Report
	k.Report(&own)
	reports[k.Self] = own
	s := k.Cluster.State()
	out := Keys{Authority: transport.Fingerprint([]byte(s.CA)), Ends: Expiry(s.CA), Nodes: []NodeKeys{}}
	for _, m := range s.Nodes {
		r, answers := reports[m.ID]
		out.Nodes = append(out.Nodes, NodeKeys{Node: m.Name, Answers: answers, Renewed: answers && r.Authority == out.Authority, CertificateEnds: r.CertificateEnds})
	}
	return out
}
