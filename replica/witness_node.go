package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/call"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/transport"
	"trinas/replica/volume"
)

// This file implements a node that runs as a witness. A witness has no log and no replicas. It
// stores only its votes (group/witnessposition.go) and a copy of the cluster state without the
// secrets, which it requests from the data nodes. The data nodes' side is in witness_peers.go.

// ErrWitness means that the operation needs a data node, and this node is a witness.
var ErrWitness = env.ErrWitness

// witnessReserveBytes is Options.ReserveBytes on a witness. It is small because a witness only
// replaces small files.
const witnessReserveBytes = 2 << 20

// IsWitness reports whether this node is a witness.
func (n *Node) IsWitness() bool { return n.identity.Witness }

// openWitness starts the components of a witness in boot order. stop undoes it.
func (n *Node) openWitness() (err error) {
	n.opt.ReserveBytes = witnessReserveBytes
	if _, err := n.openCatalog(); err != nil {
		return err
	}
	if err := n.cluster.Save(); err != nil { // rewrites a state file that is damaged
		n.log.Debug("cannot write the cluster's state; it is written when the next one arrives", "err", err)
	}
	if err := n.openNetwork(); err != nil {
		return err
	}
	n.witness, err = group.OpenWitness(group.WitnessConfig{Self: n.id, Options: n.groupOptions(), Net: n.net, Disk: n.opt.Disk,
		Loss: n.incarnations.LossOf, Regained: n.incarnations.Regained, Reaches: n.links.ReachedNow})
	if err != nil {
		return fmt.Errorf("this witness has lost its votes: %w; trinas wipe here, then trinas node replace %s on another node "+
			"prints the line with which it joins again", err, n.identity.Name)
	}
	n.connectPeers()
	n.env.Go(n.witness.Run)
	n.env.Every(env.MaintainEvery, n.maintainWitness)
	return nil
}

// maintainWitness does a witness's periodic work, which includes refreshing its copy of the cluster
// state.
func (n *Node) maintainWitness(ctx context.Context) {
	n.space.Measure()
	n.space.Watch()
	n.peers.NoteConnected()
	n.noteClusterPrimary(n.opt.Clock())
	if err := n.fetchState(ctx, false); err != nil {
		n.log.Debug("this witness has not got the cluster's state; retrying", "err", err)
	}
}

// informants returns the nodes to which a witness sends its requests: the leader of the cluster
// group if it is known and connected, and otherwise all connected data nodes.
func (n *Node) informants() (ids []uint64) {
	if leader := n.witness.Leader(cluster.Group); leader != 0 && n.net.Connected(leader) {
		return []uint64{leader}
	}
	for _, m := range n.peers.Members() {
		if !m.Witness && n.net.Connected(m.ID) {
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
	req, err := json.Marshal(stateAsked{Has: n.stateVersion(), Current: current})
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
	if !told.At.after(n.stateVersion()) {
		return nil
	}
	before := n.cluster.State()
	if err := n.cluster.Restore(told.State, told.At.Index, told.At.Term, nil); err != nil {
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

// certified returns the witness's identity with a new certificate from the CA ca. A data node signs
// the certificate, because a witness does not have the CA's key.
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

// witnessGroups returns the IDs of the groups that this witness is a member of.
func (n *Node) witnessGroups() []uint64 {
	ids := []uint64{cluster.Group}
	for _, v := range n.cluster.State().Volumes {
		if slices.Contains(v.Replicas, n.id) || slices.Contains(v.Leaving, n.id) {
			ids = append(ids, uint64(v.ID))
		}
	}
	return ids
}
