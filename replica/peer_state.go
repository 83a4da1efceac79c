package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file is how a node without a log, a witness or a diskless node, gets the cluster state and its
// certificate from the other nodes. Their side is in witness_peers.go.

// informants returns the nodes to ask: the leader of the cluster group if it is known and connected,
// and otherwise all connected nodes that have a log.
func (n *Node) informants() (ids []uint64) {
	if leader := n.leaderOf(cluster.Group); leader != 0 && n.net.Connected(leader) {
		return []uint64{leader}
	}
	for _, m := range n.peers.Members() {
		if !m.Witness && !n.peers.IsDiskless(m.ID) && n.net.Connected(m.ID) {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

var errNoInformant = fmt.Errorf("%w: no node with data answers", transport.ErrNotConnected)

// fetchState fetches the cluster state from the informants that have a newer one. It succeeds if at
// least one of them responds. If current is true, the state includes everything that was committed
// before the call.
func (n *Node) fetchState(ctx context.Context, current bool) error {
	errs := []error{errNoInformant}
	ids := n.informants()
	for _, id := range ids {
		if err := n.fetchStateFrom(ctx, id, current); err != nil {
			errs = append(errs, fmt.Errorf("node %s: %w", n.cluster.NodeName(id), err))
		}
	}
	if len(errs) <= len(ids) {
		return nil
	}
	return errors.Join(errs...)
}

func (n *Node) fetchStateFrom(ctx context.Context, node uint64, current bool) error {
	ctx, cancel := context.WithTimeout(ctx, fetchWait)
	defer cancel()
	req, err := json.Marshal(stateAsked{Has: versionOf(n.cluster), Current: current})
	if err != nil {
		return err
	}
	raw, err := n.net.Call(ctx, node, []byte{call.State}, req)
	if err != nil || len(raw) == 0 {
		return err
	}
	var told stateTold
	if err := json.Unmarshal(raw, &told); err != nil {
		return fmt.Errorf("decode the cluster's state: %w", err)
	}
	unlock, err := n.keys.Lock(ctx) // the stored state and the identity must have the same CA
	if err != nil {
		return err
	}
	defer unlock()
	if !told.At.after(versionOf(n.cluster)) {
		return nil
	}
	before := n.cluster.State()
	if err := n.cluster.Restore(told.State, told.At.Index, told.At.Term, nil); err != nil || !n.IsWitness() {
		return err
	}
	s := n.cluster.State()
	// A volume's ID is the index of the log entry that created it.
	n.witness.Forget(func(id uint64) bool {
		return id != cluster.Group && s.VolumeByID(volume.ID(id)) == nil && (id <= told.At.Index || before.VolumeByID(volume.ID(id)) != nil)
	})
	return nil
}

// fetchWait bounds one request for the cluster state. The state of a thousand volumes takes a
// second to transfer at 1 Mbit/s.
const fetchWait = 5 * time.Second

// certified returns this node's identity with a new certificate from the CA ca. An informant signs
// the certificate, because this node does not have the CA's key.
func (n *Node) certified(own transport.Identity, ca []byte) (transport.Identity, error) {
	ids := n.informants()
	if len(ids) == 0 {
		return own, errNoInformant
	}
	ctx, cancel := context.WithTimeout(n.env.Context(), catalog.Timeout)
	defer cancel()
	cert, err := n.net.Call(ctx, ids[0], []byte{call.Certify}, own.Cert)
	if err != nil {
		return own, fmt.Errorf("ask node %s for a certificate: %w", n.cluster.NodeName(ids[0]), err)
	}
	return own.With(ca, cert)
}
