package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/link"
	"trinas/replica/internal/remote"
)

// transferPatience is longer than a replica needs to catch up after a restart, and longer than a
// repaired link needs to count as good.
const transferPatience = link.StableAfter + 5*time.Second

// resyncPatience is longer than the primary needs to learn that a replica has finished its resync.
const resyncPatience = time.Second

// Transfer makes node the primary of a volume. If node is "", the primary chooses the most
// up-to-date replica. Transfer returns once the primary has changed. It fails after resyncPatience
// if the target is resyncing, and after transferPatience if it cannot take over for another reason.
// Writes continue during the transfer.
func (n *Node) Transfer(ctx context.Context, name, node string) error {
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	s := n.cluster.State()
	if n.IsWitness() {
		return ErrWitness
	}
	var to uint64
	if node != "" {
		// Before refusing, check that our copy of the cluster state is current. That needs a majority.
		if !slices.Contains(n.cluster.NodeNames(v.Replicas), node) {
			if s, v, err = n.cluster.CurrentVolume(ctx, name); err != nil {
				return err
			}
		}
		i := slices.IndexFunc(s.Nodes, func(m cluster.Member) bool { return m.Name == node })
		if i < 0 {
			return fmt.Errorf("no node is named %q (see trinas status)", node)
		}
		to = s.Nodes[i].ID
		if !slices.Contains(v.Replicas, to) {
			return fmt.Errorf("node %q has no replica of volume %q", node, name)
		}
		if s.IsWitness(to) {
			return fmt.Errorf("node %q is a witness, which has no data and cannot be a primary: name another one", node)
		}
	}
	for try, began := 0, time.Now(); ; try++ {
		primary := n.primaryOf(ctx, v)
		var err error
		switch {
		case to != 0 && primary == to:
			return nil
		case primary == n.id:
			err = n.replicas.Get(uint64(v.ID)).HandOver(ctx, to)
		case primary != 0:
			_, err = n.net.Call(ctx, primary, group.TransferCall(uint64(v.ID), to))
		default:
			err = group.ErrNotPrimary
		}
		if err == nil && to == 0 {
			return nil
		}
		patience := transferPatience
		if errors.Is(err, group.ErrResyncing) {
			patience = resyncPatience
		}
		if errors.Is(err, group.ErrRefused) && time.Since(began) >= patience {
			_, reason, _ := strings.Cut(err.Error(), group.ErrRefused.Error()+": ")
			return fmt.Errorf("node %q cannot become the primary of volume %q: %s; try again when trinas health reports no problem with it",
				node, name, reason)
		}
		if err := n.env.Pause(ctx, try); err != nil {
			return fmt.Errorf("make %q the primary of volume %q: %w", node, name, err)
		}
	}
}

// ChoosePrimary is Transfer for an admin's choice. A named node then stays the primary until a fault or
// the next transfer, wherever the requests come from. A node of a release up to 0.5.0 does not.
func (n *Node) ChoosePrimary(ctx context.Context, name, node string) error {
	if err := n.Transfer(ctx, name, node); err != nil || node == "" {
		return err
	}
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	s := n.cluster.State()
	i := slices.IndexFunc(s.Nodes, func(m cluster.Member) bool { return m.Name == node })
	if stay := group.StayCall(uint64(v.ID)); node == n.Name() {
		_, err = n.Call(ctx, n.id, stay, nil)
	} else if i >= 0 {
		_, err = n.net.Call(ctx, s.Nodes[i].ID, stay)
	}
	if err != nil && !errors.Is(err, remote.ErrUnknownCall) {
		return fmt.Errorf("node %q is the primary of volume %q, but may not stay so: %w; run the command again", node, name, err)
	}
	return nil
}

// primaryOf returns the leader of a volume according to the local replica or, without one, the
// other nodes' reports. It returns 0 if no leader is known.
func (n *Node) primaryOf(ctx context.Context, v *cluster.Volume) uint64 {
	if g := n.replicas.Get(uint64(v.ID)); g != nil {
		return g.Leader()
	}
	known, _ := n.mergeVolumeReports(n.ownReport(), n.peers.Gather(ctx))
	for _, s := range known {
		if s.ID == v.ID {
			return s.primary
		}
	}
	return 0
}
