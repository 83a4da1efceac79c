package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file decides whether a pool has space for a replica. Every placement, move and rebuild asks here.

// margin is the share of a pool, in percent, that has to stay free besides its reserve.
type margin uint64

const (
	// forMove applies to a replica that could stay where it is. With less free space, the pool's other volumes
	// might delete their trash and restore points.
	forMove margin = expiry.LowSpacePercent
	// forRebuild applies to a copy that a volume lacks, or that has to leave its node. It only has to fit.
	forRebuild margin = 0
)

// marginFor returns the margin for a move of a volume's replica away from a node.
func marginFor(st *status.Status, id volume.ID, from string) margin {
	if status.IsUpToDate(*st, id, from) && !nodeNamed(st, from).Leaving {
		return forMove
	}
	return forRebuild
}

// checkSpace returns an error unless a node's pool can take that many more bytes. The caller adds the next step.
func checkSpace(ps status.PoolStatus, node string, bytes uint64, keep margin) error {
	need := bytes + ps.TotalBytes/100*uint64(keep)
	if bytes == 0 && keep > 0 { // this takes nothing from other volumes, but must not end in a full pool
		need = volume.MaxIOBytes
	}
	if ps.FreeBytes >= need {
		return nil
	}
	err := fmt.Errorf("pool %s on %s has %s free, and needs %s", ps.Name, node, text.Bytes(ps.FreeBytes), text.Bytes(need))
	if keep > 0 {
		err = fmt.Errorf("%w for the replica and to keep %d %% free", err, keep)
	}
	return err
}

func adviseSpace(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: free space there, or enlarge it", err)
}

// spaceOn returns a node's pool, if its free space is known.
func (p *Planner) spaceOn(id uint64, name string) (ps status.PoolStatus, known bool) {
	if ps, has := status.FindPool(p.poolsOn(id), name); has {
		return ps, true
	}
	r, ok := p.Peers.Recent(id) // a node up to release 0.4.0 reports only its data directory
	return status.PoolStatus{Name: name, FreeBytes: r.FreeBytes}, ok && r.FreeBytes > 0 && name == pool.Default
}

// checkSpaceOn returns an error for each of these nodes whose pool is known to lack space for that many bytes.
func (p *Planner) checkSpaceOn(poolName string, nodes []uint64, bytes uint64, keep margin) error {
	var errs []error
	for _, id := range slices.Sorted(slices.Values(nodes)) {
		if ps, known := p.spaceOn(id, poolName); known {
			errs = append(errs, adviseSpace(checkSpace(ps, p.Cluster.NodeName(id), bytes, keep)))
		}
	}
	return errors.Join(errs...)
}

// checkNewReplica returns an error unless a node has space for a replica of v. A witness needs none, and a node
// that v is leaving still has its replica.
func (p *Planner) checkNewReplica(s cluster.State, v *cluster.Volume, id uint64, keep margin) error {
	if s.IsWitness(id) || slices.Contains(v.Leaving, id) {
		return nil
	}
	st := p.Status(nil)
	bytes, err := status.SizeOf(&st, v.ID)
	if err != nil {
		return err
	}
	incoming, err := p.incomingBytes(&st, s, pool.Of(v), id)
	if err != nil {
		return err
	}
	if keep == forRebuild {
		bytes = max(bytes, 1) // a full pool is no place for an empty volume either
	}
	return p.checkSpaceOn(pool.Of(v), []uint64{id}, bytes+incoming, keep)
}

// incomingBytes returns what the moves in progress have yet to copy into a node's pool.
func (p *Planner) incomingBytes(st *status.Status, s cluster.State, poolName string, id uint64) (bytes uint64, err error) {
	name := p.Cluster.NodeName(id)
	for _, known := range st.Volumes {
		v := s.VolumeByID(known.ID)
		if v == nil || len(v.Leaving) == 0 || pool.Of(v) != poolName || !slices.Contains(v.Replicas, id) {
			continue
		}
		if _, err := status.SizeOf(st, v.ID); err != nil {
			return 0, err
		}
		i := slices.IndexFunc(known.Replicas, func(r status.ReplicaStatus) bool { return r.Node == name })
		switch {
		case i >= 0 && known.Replicas[i].State == status.UpToDate:
		case i >= 0 && known.Replicas[i].Resync != nil:
			bytes += known.UsedBytes - min(known.UsedBytes, known.Replicas[i].Resync.DoneBytes)
		default:
			bytes += known.UsedBytes
		}
	}
	return bytes, nil
}

// statusWithSizes returns a status for CheckNewDisk or CheckDiskForMove. It has the sizes of the volumes that this
// node could copy into a pool, except for the named ones.
func (p *Planner) statusWithSizes(ctx context.Context, poolName string, except []string) (*status.Status, error) {
	var inPool []volume.ID
	for _, v := range p.Cluster.State().Volumes {
		if pool.Of(&v) == poolName && slices.Contains(v.Replicas, p.Self) && len(v.Replicas) > 1 && !slices.Contains(except, v.Name) {
			inPool = append(inPool, v.ID)
		}
	}
	reports, err := p.gather(ctx, sizes, inPool...)
	return new(p.Status(reports)), err
}

// CheckNewDisk returns an error unless a new disk for a pool of this node can hold the replicas that belong there.
func CheckNewDisk(st *status.Status, ps status.PoolStatus) error {
	if err := checkSpace(ps, st.Node.Name, bytesToRebuild(st, ps.Name), forRebuild); err != nil {
		return fmt.Errorf("%w for its replicas: mount a larger disk at %s, or move volumes to other nodes (trinas volume move)", err, ps.Path)
	}
	return nil
}

// CheckDiskForMove is CheckNewDisk for replicas that could stay where they are.
func CheckDiskForMove(st *status.Status, ps status.PoolStatus) error {
	if err := checkSpace(ps, st.Node.Name, bytesToRebuild(st, ps.Name), forMove); err != nil {
		return fmt.Errorf("the disk at %s is too small: with it, %w; choose a larger one", ps.Path, err)
	}
	return nil
}

// bytesToRebuild returns the space that this node's replicas need in a pool. That is their size, or less if
// another node stores them all in less, as ZFS does with compression.
func bytesToRebuild(st *status.Status, poolName string) (bytes uint64) {
	others := slices.Clone(st.Nodes)
	for _, v := range st.Volumes {
		if v.Pool() != poolName || !slices.Contains(v.DataNodes(), st.Node.Name) {
			continue
		}
		bytes += v.UsedBytes
		others = slices.DeleteFunc(others, func(n status.NodeStatus) bool {
			return n.Name == st.Node.Name || !slices.ContainsFunc(v.Replicas, func(r status.ReplicaStatus) bool {
				return r.Node == n.Name && r.State == status.UpToDate && r.PoolMove == nil
			})
		})
	}
	for _, n := range others {
		if ps, _ := n.Pool(poolName); ps.TotalBytes > ps.FreeBytes {
			bytes = min(bytes, ps.TotalBytes-ps.FreeBytes)
		}
	}
	return bytes
}
