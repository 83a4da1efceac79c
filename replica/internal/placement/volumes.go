package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// CreateVolume creates a volume in a pool. See replica.Node.CreateVolumeIn.
func (p *Planner) CreateVolume(ctx context.Context, name string, replicas int, poolName string) (status.VolumeStatus, error) {
	if err := cmp.Or(catalog.CheckName("volume", name), catalog.CheckName("pool", poolName)); err != nil {
		return status.VolumeStatus{}, err
	}
	s, err := p.Cluster.Current(ctx)
	if err != nil {
		return status.VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	// Names that differ only in case count as equal, as node names do. The check is made here and
	// not when the cluster log is applied, because nodes of an older version would then reach a
	// different result.
	if i := slices.IndexFunc(s.Volumes, func(v cluster.Volume) bool { return strings.EqualFold(v.Name, name) }); i >= 0 {
		return status.VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", s.Volumes[i].Name)
	}
	count := cmp.Or(replicas, cluster.ReplicasPerVolume)
	if err := checkReplicas(&s, name, count); err != nil {
		return status.VolumeStatus{}, err
	}
	p.Peers.Gather(ctx) // to learn the nodes' free space
	info := &cluster.Volume{Name: name, Replicas: p.bestNodes(s, poolName, count)}
	if poolName != pool.Default {
		if err := p.checkNewInPool(ctx, s, poolName, min(count, len(p.bestNodes(s, pool.Default, count)))); err != nil {
			return status.VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
		}
		info.Settings = map[string]string{cluster.PoolSetting: poolName}
	}
	add := cluster.Command{Do: cluster.AddVolume, Volume: info}
	if w := s.Witness(); w != nil && replicas < cluster.ReplicasPerVolume && s.TakesWitness(info.Replicas) {
		info.Replicas = append(info.Replicas, w.ID)
	} else if found := len(info.Replicas); replicas == 0 && found > 0 && found < count {
		info.Replicas = info.Replicas[:1]
		add.From = info.Replicas
	} else if len(info.Replicas) < count {
		return status.VolumeStatus{}, fmt.Errorf("volume %q needs %d nodes and the cluster has %d with data: let the others join first (trinas token, then trinas join there)", name, count, len(info.Replicas))
	}
	index, errno, err := p.Cluster.Propose(ctx, add)
	if err != nil {
		return status.VolumeStatus{}, fmt.Errorf("create volume %q: %w", name, err)
	}
	switch errno {
	case volume.OK:
	case volume.EEXIST:
		return status.VolumeStatus{}, fmt.Errorf("volume %q exists already: choose another name, or see trinas volume list", name)
	default:
		return status.VolumeStatus{}, fmt.Errorf("create volume %q: the cluster has the maximum of %d volumes", name, cluster.MaxVolumes)
	}
	if info.Settings != nil && !s.HadSetting() {
		// Only this command gives the state the format that keeps releases without settings out. Any later
		// setting does that too, so a failure here does no lasting harm.
		_, _, _ = p.Cluster.Propose(ctx, cluster.Command{Do: cluster.ChangeSetting, Volume: &cluster.Volume{ID: volume.ID(index)},
			Setting: &cluster.Setting{Key: cluster.PoolSetting, Value: poolName}})
	}
	p.Log.Info("volume is created", "event", "volume-created", "volume", name, "nodes", strings.Join(p.Cluster.NodeNames(info.Replicas), ","))
	return p.awaitUpToDate(ctx, volume.ID(index), name)
}

// checkNewInPool returns an error unless that many nodes can use a named pool. A volume must not get
// fewer replicas than it would in the default pool, only because a node lacks the pool.
func (p *Planner) checkNewInPool(ctx context.Context, s cluster.State, name string, nodes int) error {
	if len(p.bestNodes(s, name, nodes)) < nodes {
		if err := p.checkPool(name, p.bestNodes(s, pool.Default, cluster.MaxNodes)...); err != nil {
			return fmt.Errorf("it needs pool %s on %d nodes, and %w", name, nodes, err)
		}
	}
	if s.HadSetting() {
		return nil
	}
	return p.Peers.RequireEverywhere(ctx, peers.Protection)
}

// awaitUpToDate waits until every replica of a new volume is UpToDate, so that the volume tolerates the
// loss of a node from the start.
func (p *Planner) awaitUpToDate(ctx context.Context, id volume.ID, name string) (status.VolumeStatus, error) {
	for {
		st := p.Status(p.Peers.Gather(ctx))
		i := slices.IndexFunc(st.Volumes, func(v status.VolumeStatus) bool { return v.ID == id })
		var missing []string
		if i >= 0 && st.Volumes[i].Primary != "" {
			for _, r := range st.Volumes[i].Replicas {
				if r.State != status.UpToDate {
					missing = append(missing, r.Node)
				}
			}
			if len(missing) == 0 {
				return st.Volumes[i], nil
			}
		}
		if err := p.Pause(ctx, 4); err != nil {
			return status.VolumeStatus{}, fmt.Errorf("volume %q was created, but these replicas are not UpToDate yet: %s (see trinas status): %w",
				name, strings.Join(missing, ", "), err)
		}
	}
}

// bestNodes chooses the nodes for a new volume.
func (p *Planner) bestNodes(s cluster.State, poolName string, replicas int) []uint64 {
	ids := slices.DeleteFunc(p.rank(s, poolName), func(id uint64) bool { return s.Node(id).Leaving })
	return ids[:min(replicas, len(ids))]
}

// DeleteVolume permanently removes a volume and every copy of its data.
func (p *Planner) DeleteVolume(ctx context.Context, name string) error {
	_, v, err := p.Cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	_, errno, err := p.Cluster.Propose(ctx, cluster.Command{Do: cluster.DeleteVolume, Volume: &cluster.Volume{ID: v.ID}})
	if err != nil {
		return fmt.Errorf("delete volume %q: %w", name, err)
	}
	if errno == volume.ENOENT {
		return fmt.Errorf("volume %q: %w (deleted meanwhile)", name, catalog.ErrNoVolume)
	}
	p.Log.Info("volume is deleted", "event", "volume-deleted", "volume", name)
	return nil
}
