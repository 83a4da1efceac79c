package placement

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// MoveVolume moves a volume's replica from one node to another. See replica.Node.MoveVolume.
func (p *Planner) MoveVolume(ctx context.Context, name, from, to string) error {
	s, v, err := p.Cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	reports, err := p.gather(ctx, sizes|states, v.ID)
	if err != nil {
		return err
	}
	source, target := s.NodeNamed(from), s.NodeNamed(to)
	switch {
	case source == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", from)
	case !slices.Contains(v.Replicas, source.ID):
		return fmt.Errorf("node %q has no replica of volume %q (see trinas status)", from, name)
	case v.IsRebuilding():
		return fmt.Errorf("volume %q lacks a replica, which is being rebuilt: wait until trinas status shows it UpToDate", name)
	case len(v.Leaving) > 0 && status.IsUpToDate(p.Status(reports), v.ID, from):
		return fmt.Errorf("volume %q is moving already, away from %s: wait until trinas status shows it UpToDate, or move the replica that is still to come",
			name, strings.Join(p.Cluster.NodeNames(v.Leaving), ", "))
	case len(v.Leaving) > 0 && len(p.Peers.ConnectedWithout(peers.Redirects, reports)) > 0:
		return fmt.Errorf("volume %q is moving already, away from %s, and can go elsewhere only when all nodes support that: upgrade %s",
			name, strings.Join(p.Cluster.NodeNames(v.Leaving), ", "), strings.Join(p.Cluster.NodeNames(p.Peers.ConnectedWithout(peers.Redirects, reports)), ", "))
	case to != "" && target == nil:
		return fmt.Errorf("no node is named %q (see trinas node list)", to)
	case to == "":
		id := p.choose(s, v, source.ID, func() map[uint64]status.Report { return reports })
		if id == 0 {
			return fmt.Errorf("volume %q has a replica on every node that could take one and has space for it: let another node join first (trinas token)%s", name, needsPool(v))
		}
		target = s.Node(id)
	case slices.Contains(v.Replicas, target.ID):
		return fmt.Errorf("node %q has a replica of volume %q already", to, name)
	case target.Witness && !s.TakesWitness(quorum.Without(v.Replicas, source.ID)):
		return fmt.Errorf("node %q is a witness, which needs exactly two replicas with data, and volume %q would not have these: name another node", to, name)
	case target.ID != p.Self && !p.Net.Connected(target.ID):
		return fmt.Errorf("node %q cannot be reached: start its agent first", to)
	case reports[target.ID].Diskless != "":
		return fmt.Errorf("node %q runs without its data disk: repair or replace that first (trinas health)", to)
	case !p.cleared(target.ID, v.ID, reports):
		return fmt.Errorf("node %q has not yet removed its old replica of volume %q: try again in a few seconds, or see its journal", to, name)
	}
	if err := p.checkPool(pool.Of(v), target.ID); err != nil && !target.Witness {
		return fmt.Errorf("move volume %q: %w", name, err)
	}
	keep := marginFor(new(p.Status(reports)), v.ID, from)
	if err := p.checkNewReplica(s, v, target.ID, keep); err != nil {
		return fmt.Errorf("move volume %q: %w", name, err)
	}
	_, errno, err := p.Cluster.Propose(ctx, placeCommand(v, source.ID, target.ID))
	if err != nil {
		return fmt.Errorf("move volume %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("move volume %q: it was moved or deleted meanwhile; see trinas status, then try again", name)
	}
	return nil
}

// needsPool continues a next step that adds a node for v.
func needsPool(v *cluster.Volume) string {
	if name := pool.Of(v); name != pool.Default {
		return fmt.Sprintf(", or give another node the volume's pool (trinas pool add %s DIRECTORY)", name)
	}
	return ""
}

// RemoveNode starts removing a node from the cluster, and returns once that is committed to the
// cluster log. See replica.Node.RemoveNode.
func (p *Planner) RemoveNode(ctx context.Context, name string) error {
	s, m, err := p.Cluster.CurrentNode(ctx, name)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(s.Nodes, func(o cluster.Member) bool { return o.ID != m.ID && !o.Witness }) {
		return fmt.Errorf("node %q is the only one of the cluster with data: stop the agent and delete its data directory instead (trinas wipe)", name)
	}
	if err := p.Peers.RequireSafeRemoval(ctx, m); err != nil {
		return err
	}
	var moving []volume.ID
	for _, v := range s.Volumes {
		if slices.Contains(v.Replicas, m.ID) {
			moving = append(moving, v.ID)
		}
	}
	if _, err := p.gather(ctx, sizes, moving...); err != nil {
		return fmt.Errorf("remove node %q: %w", name, err)
	}
	var stuck []string
	orPool := ""
	for _, id := range moving {
		if v := s.VolumeByID(id); len(p.candidates(s, v, m.ID)) == 0 {
			stuck, orPool = append(stuck, v.Name), cmp.Or(orPool, needsPool(v))
		}
	}
	if len(stuck) > 0 {
		return fmt.Errorf("node %q keeps replicas that no other node could take, of volume %s: free space on a node without one, let another node join first "+
			"(trinas token), or put a new one in its place (trinas node replace %s)%s", name, strings.Join(stuck, ", "), name, orPool)
	}
	_, errno, err := p.Cluster.Propose(ctx, cluster.Command{Do: cluster.LeaveNode, Node: &cluster.Member{ID: m.ID}, From: []uint64{p.Self}})
	if err != nil {
		return fmt.Errorf("remove node %q: %w", name, err)
	}
	if errno != volume.OK {
		return fmt.Errorf("remove node %q: it was removed meanwhile", name)
	}
	return nil
}
