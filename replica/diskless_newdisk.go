package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/incarnation"
	"trinas/replica/internal/local"
	"trinas/replica/internal/placement"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// This file gives a diskless node a new disk in place of its old one.

// PrepareNewDisk gives a diskless node an unused data directory in place of the lost one. Close the
// node then, and Open that directory. The node starts there as one that has lost all its state: it
// has no vote until the other nodes have brought it up to date. From then on the old disk no longer
// counts. The directory may also be the node's own, if that has lost its log (HasLostLog). Its replicas
// are then deleted. Those in named pools are kept, and are brought up to date.
//
// It is refused without a majority, while a volume has its only replica on this node, while the old
// disk may have a volume's only current copy, and if it would delete the last good copy of a block. A new
// disk that is too small for the replicas of the default pool is refused too.
func (n *Node) PrepareNewDisk(ctx context.Context, fsys disk.FS) error {
	return n.PrepareNewDiskAcceptingLoss(ctx, fsys, nil)
}

// PrepareNewDiskAcceptingLoss is PrepareNewDisk, except that the old disk may have the only current copy
// of the named volumes. Such a volume stays blocked until a current copy returns, or until Survive.
func (n *Node) PrepareNewDiskAcceptingLoss(ctx context.Context, fsys disk.FS, accepted []string) error {
	if n.diskless == nil {
		return errors.New("this node runs with its data disk: to rebuild one failed replica, use trinas volume rebuild")
	}
	lostLog := n.HasLostLog(fsys)
	if err := datadir.CheckUnused(fsys); err != nil && !lostLog {
		return err
	}
	s, err := n.cluster.Current(ctx)
	if err != nil {
		return fmt.Errorf("%w; start the other nodes, or see trinas node survive if they are lost", err)
	}
	volumes := n.cluster.AssignedTo(n.id)
	if err := n.checkOtherCopies(ctx, &s, volumes, accepted); err != nil {
		if lostLog && !errors.Is(err, ErrNoVolume) {
			err = fmt.Errorf("%w (a rebuild deletes this node's replicas: %s first)", err, saveWithRescue)
		}
		return err
	}
	if lostLog {
		if err := n.checkSpareCopies(ctx, volumes, accepted); err != nil {
			return err
		}
		if !LacksLog(fsys) {
			return errors.New("the log is back, and nothing was deleted: the node uses it automatically (see trinas health)")
		}
	} else if err := n.placement.NewDiskCheck(ctx, DefaultPool, accepted, placement.CheckNewDisk)(fsys); err != nil {
		return err // after a lost log, the old replicas give way to the new ones instead
	}
	id := *n.keys.Identity()
	id.Peers, id.LogID = s.Nodes, env.RandomID()
	err = datadir.Prepare(fsys, false, n.opt.SegmentBytes, n.log)
	if err == nil {
		err = makeEmptyReplicas(fsys, volumes)
	}
	if err == nil {
		err = incarnation.MarkAllLost(fsys)
	}
	if err == nil {
		err = id.Commit(fsys)
	}
	if err != nil {
		return datadir.Undo(fsys, err)
	}
	n.opt.DataDisk.replaced()
	return nil
}

// checkOtherCopies returns an error unless another node has every acknowledged write of each volume
// whose loss is not accepted. Only a primary proves that, because no other node knows how far the log
// on the old disk goes.
func (n *Node) checkOtherCopies(ctx context.Context, s *cluster.State, volumes []cluster.Volume, accepted []string) error {
	for _, name := range accepted {
		if s.Volume(name) == nil {
			return fmt.Errorf("volume %q: %w (see trinas volume list)", name, ErrNoVolume)
		}
	}
	for _, v := range volumes {
		if len(v.Replicas) == 1 && v.Replicas[0] == n.id {
			return n.refuseOnlyReplica(&v)
		}
	}
	asking, cancel := context.WithTimeout(ctx, placement.FailoverWait)
	defer cancel()
	doubtful := make([]string, len(volumes))
	var all sync.WaitGroup
	for i, v := range volumes {
		all.Go(func() {
			if !slices.Contains(accepted, v.Name) && !n.awaitOtherPrimary(asking, s, &v) {
				doubtful[i] = v.Name
			}
		})
	}
	all.Wait()
	if doubtful = slices.DeleteFunc(doubtful, func(name string) bool { return name == "" }); len(doubtful) == 0 {
		return nil
	}
	return fmt.Errorf("the old disk may have the only current copy of volume %s, which has no primary without it: mount the old disk again, "+
		"or start the nodes that are down (trinas health); if that disk is lost, add --accept-loss %s",
		strings.Join(doubtful, ", "), strings.Join(doubtful, ","))
}

// refuseOnlyReplica explains how to keep the data of a volume whose only replica depends on the old disk.
func (n *Node) refuseOnlyReplica(v *cluster.Volume) error {
	for _, place := range n.keys.Identity().Pools {
		if place.Name == pool.Of(v) {
			return fmt.Errorf("volume %s has its only replica in pool %s, and the log with its newest writes was on the old disk: %s on another node",
				v.Name, place.Name, local.SaveFromPool(v.Name, place.Path))
		}
	}
	return fmt.Errorf("volume %s has its only replica on the old disk: copy what is left with trinas rescue, "+
		"then run trinas volume delete %[1]s on another node", v.Name)
}

// awaitOtherPrimary reports whether another node proves to be a volume's primary before ctx ends.
func (n *Node) awaitOtherPrimary(ctx context.Context, s *cluster.State, v *cluster.Volume) bool {
	others := quorum.Without(s.DataNodes(slices.Concat(v.Replicas, v.Leaving)), n.id)
	for try := 0; len(others) > 0; try++ {
		calling, cancel := context.WithTimeout(ctx, placement.FailoverWait/10) // a frozen node leaves time for the others
		leads := group.IsConfirmedLeader(calling, n.net, others[try%len(others)], uint64(v.ID))
		if cancel(); leads || n.env.Pause(ctx, try) != nil {
			return leads
		}
	}
	return false
}

// makeEmptyReplicas durably creates unconfigured members. A start would otherwise create each replica
// as its volume's founders did, and that looks complete.
func makeEmptyReplicas(fsys disk.FS, volumes []cluster.Volume) error {
	for _, v := range volumes {
		if pool.Of(&v) != DefaultPool {
			continue // its pool may still have it
		}
		err := volume.MakeEmpty(fsys.Sub(datadir.VolumeDir(v.ID)), volume.Info{ID: v.ID, Name: v.Name, Created: v.Created})
		if err == nil {
			err = fsys.SyncDir(datadir.VolumesDir)
		}
		if err != nil {
			return fmt.Errorf("make the replica of volume %s: %w", v.Name, err)
		}
	}
	return fsys.SyncDir(".")
}
