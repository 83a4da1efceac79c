package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file changes the number of replicas of a volume while it is in service. The change is
// committed to the cluster log, and the volume's leader carries it out like a move (placement.go).
// A volume created without a replica count in a cluster of fewer than three nodes starts with one
// replica. It gets the others as soon as there are nodes for them (cluster.Volume.Grows).

// witnessed is the number of data replicas of a volume that uses a witness.
const witnessed = cluster.ReplicasPerVolume - 1

func checkReplicas(s *cluster.State, name string, count int) error {
	switch {
	case count == witnessed && s.Witness() == nil:
		return fmt.Errorf("volume %q: 2 replicas need a witness, or neither could continue without the other; let one join (trinas join --witness), or use 3", name)
	case count != witnessed && count%2 == 0 || count < 0 || count > 5:
		return fmt.Errorf("volume %q: %d replicas are not supported; use 3 (or 1 or 5, or 2 with a witness)", name, count)
	}
	return nil
}

// SetReplicas changes a volume to count data replicas. See replica.Node.SetReplicas.
func (p *Planner) SetReplicas(ctx context.Context, name string, count int) error {
	if p.Witness {
		return env.ErrWitness
	}
	if count == 0 {
		count = cluster.ReplicasPerVolume
	}
	s, v, err := p.Cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	if err := checkReplicas(&s, name, count); err != nil {
		return err
	}
	replicas := s.DataNodes(v.Replicas)
	switch reports, err := p.gather(ctx, sizes|states, v.ID); {
	case err != nil:
		return err
	case len(v.Leaving) > 0:
		return fmt.Errorf("volume %q is moving, away from %s: wait until trinas status shows it UpToDate", name, strings.Join(p.Cluster.NodeNames(v.Leaving), ", "))
	case v.IsRebuilding():
		return fmt.Errorf("volume %q lacks a replica, which is being rebuilt: wait until trinas status shows it UpToDate", name)
	case count > len(replicas):
		replicas = append(replicas, p.newcomers(s, v, reports)...)
		if len(replicas) < count {
			return fmt.Errorf("volume %q needs %d more nodes that are healthy and have space for it: join more nodes (trinas token), or repair the existing ones (trinas status)%s",
				name, count-len(replicas), needsPool(v))
		}
	case count < len(replicas):
		if replicas = s.DataNodes(p.upToDate(v, reports)); len(replicas) < count {
			return fmt.Errorf("volume %q has %d replicas that are UpToDate, and %d are to stay: %s", name, len(replicas), count, status.NextUpToDate)
		}
	}
	if replicas = replicas[:count]; count == witnessed {
		w := s.Witness()
		if !p.Net.Connected(w.ID) {
			return fmt.Errorf("volume %q needs the witness, %s, which is not connected: start it first", name, w.Name)
		}
		replicas = append(replicas, w.ID)
	}
	errno, err := p.resize(ctx, v, replicas)
	if err != nil {
		return fmt.Errorf("change the replicas of volume %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("change the replicas of volume %q: it was moved or deleted meanwhile; see trinas status, then try again", name)
	}
	return nil
}

func (p *Planner) resize(ctx context.Context, v *cluster.Volume, replicas []uint64) (volume.Errno, error) {
	if slices.Equal(replicas, v.Replicas) && !v.LostReplicas() {
		return volume.OK, nil
	}
	_, errno, err := p.Cluster.Propose(ctx, cluster.Command{Do: cluster.PlaceVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: replicas}, From: v.Replicas})
	return errno, err
}

// newcomers returns the nodes that are fit to hold an additional replica of v and have no remains
// of an earlier one, best first.
func (p *Planner) newcomers(s cluster.State, v *cluster.Volume, reports map[uint64]status.Report) []uint64 {
	return slices.DeleteFunc(p.eligibleNodes(s, v), func(id uint64) bool { return !p.cleared(id, v.ID, reports) })
}

// upToDate returns the nodes whose replica of v is UpToDate, with the leader first.
func (p *Planner) upToDate(v *cluster.Volume, reports map[uint64]status.Report) (ids []uint64) {
	for _, vs := range p.Status(reports).Volumes {
		if vs.ID != v.ID {
			continue
		}
		for _, id := range v.Replicas {
			switch name := p.Cluster.NodeName(id); {
			case name == vs.Primary:
				ids = slices.Insert(ids, 0, id)
			case slices.ContainsFunc(vs.Replicas, func(r status.ReplicaStatus) bool { return r.Node == name && r.State == status.UpToDate }):
				ids = append(ids, id)
			}
		}
	}
	return ids
}

// replicateSingleCopyVolumes adds replicas to the volumes that have only one because the cluster had too few
// nodes. It runs on the cluster leader.
func (p *Planner) replicateSingleCopyVolumes(ctx context.Context, s cluster.State) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	reports := p.Peers.GatherOnce(ctx)
	var last []uint64 // the witness, in case there is no third data node
	if w := s.Witness(); w != nil && p.Net.Connected(w.ID) {
		last = append(last, w.ID)
	}
	for i := range s.Volumes {
		v := &s.Volumes[i]
		if !v.Grows || len(v.Replicas) > 1 || len(v.Leaving) > 0 {
			continue
		}
		if _, unknown := p.sizeOf(v.ID); unknown != nil {
			reports()
		}
		if len(p.eligibleNodes(s, v))+len(last) < cluster.ReplicasPerVolume-1 {
			continue
		}
		replicas := slices.Concat(v.Replicas, p.newcomers(s, v, reports()), last)
		if len(replicas) < cluster.ReplicasPerVolume {
			continue
		}
		replicas = replicas[:cluster.ReplicasPerVolume]
		if errno, err := p.resize(ctx, v, replicas); err != nil || errno != volume.OK {
			p.Log.Debug("cannot give a volume more replicas; retrying", "volume", v.Name, "errno", errno, "err", err)
			return
		}
		p.Log.Info("a volume gets more replicas", "event", "volume-grows", "volume", v.Name, "to", strings.Join(p.Cluster.NodeNames(replicas), ","))
	}
}
