package replica

import (
	"context"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/env"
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
	n.witness, err = group.OpenWitness(group.WitnessConfig{Self: n.id, Options: n.groupOptions(n.pools.Default()), Net: n.net, Disk: n.opt.Disk,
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
	n.dataDirSpace().Measure()
	n.dataDirSpace().Watch()
	n.peers.NoteConnected()
	n.noteClusterPrimary(n.opt.Clock())
	if err := n.fetchState(ctx, false); err != nil {
		n.log.Debug("this witness has not got the cluster's state; retrying", "err", err)
	}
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
