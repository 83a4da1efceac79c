package placement

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
)

// CheckRebuild returns an error if a rebuild would lose the last good copy, or is impossible.
func (p *Planner) CheckRebuild(ctx context.Context, v *cluster.Volume, failed, discard bool) error {
	here := slices.Contains(v.Replicas, p.Self)
	reports, err := p.gather(ctx, states, v.ID)
	if err != nil {
		return err
	}
	st := p.Status(reports)
	i := slices.IndexFunc(st.Volumes, func(s status.VolumeStatus) bool { return s.ID == v.ID })
	if i < 0 {
		return fmt.Errorf("volume %q: %w (see trinas volume list)", v.Name, catalog.ErrNoVolume)
	}
	vs := st.Volumes[i]
	s := p.Cluster.State()
	var other []string
	for _, r := range vs.Replicas {
		if m := s.NodeNamed(r.Node); r.Node != p.Name && (m == nil || !slices.Contains(v.Replicas, m.ID)) {
			other = append(other, r.Node) // being rebuilt on that node
		}
	}
	switch {
	case here && !failed:
		return fmt.Errorf("the replica of volume %q on node %s is not out of service: trinas verify finds what is damaged in it, and repairs it", v.Name, p.Name)
	case len(v.Leaving) > 0:
		return fmt.Errorf("volume %q is moving, away from %s: wait until trinas status shows it UpToDate", v.Name, strings.Join(p.Cluster.NodeNames(v.Leaving), ", "))
	case len(v.Replicas) == 1:
		return fmt.Errorf("volume %q has no other replica to copy from: restore it from a backup", v.Name)
	case len(other) > 0:
		return fmt.Errorf("the replica of volume %q on node %s is being rebuilt: wait until trinas status shows it UpToDate", v.Name, strings.Join(other, ", "))
	case here && v.UnderReplicated():
		return fmt.Errorf("volume %q lacks a replica: rebuild that one first (trinas volume rebuild, on its node)", v.Name)
	case !here && !v.UnderReplicated():
		return fmt.Errorf("node %q has no replica of volume %q, which lacks none (see trinas status)", p.Name, v.Name)
	case here:
		if err := status.CheckRebuild(&st, &vs, p.Self); err != nil {
			return err
		}
	}
	if ps, _ := status.FindPool(p.Pools(), pool.Of(v)); !discard {
		if err := p.checkPool(pool.Of(v), p.Self); err != nil {
			return err
		}
		bytes, err := status.SizeOf(&st, v.ID)
		if err != nil {
			return err
		}
		if err := checkSpace(ps, p.Name, bytes, forRebuild); err != nil {
			return fmt.Errorf("%w for a new copy of volume %q: free some space, or remove the old copy first (--discard)", err, v.Name)
		}
	}
	return nil
}
