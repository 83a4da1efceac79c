package images

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// QEMU finishes a live migration only after the source's requests have ended. If they wait, the guest and its
// monitor freeze. If the source is fenced, they fail.

// ErrSourceBlocked means that the requests of a migration's source are not served.
var ErrSourceBlocked = errors.New("the guest cannot migrate while its disks are blocked")

// ClaimForMigration is Claim on the target of a live migration. See replica.Node.ClaimForMigration.
func (im *Service) ClaimForMigration(ctx context.Context, volumeName, path, sourceHost string) (already bool, err error) {
	if err := im.checkFit(ctx, volumeName, path); err != nil {
		return false, err
	}
	err = im.UnlessCutOff(ctx, volumeName, func(ctx context.Context) error {
		s, err := im.State(ctx, volumeName, path)
		if err != nil {
			return err
		}
		return im.checkSource(ctx, s, volumeName, sourceHost)
	})
	if err != nil {
		return false, err
	}
	// An older primary ignores the flag, and keeps those of the listed nodes that it reaches.
	return im.claim(ctx, volumeName, path, append(im.nodesExcept(nil), volume.KeepWriters))
}

// checkSource returns ErrSourceBlocked unless the volume serves the source of a migration.
func (im *Service) checkSource(ctx context.Context, s ImageState, volumeName, sourceHost string) error {
	reports := im.Peers.GatherPatiently(ctx)
	for _, m := range im.nodesOn(sourceHost) {
		if m.ID == im.Self || !slices.Contains(s.Writers, m.Name) && !s.Stale {
			continue
		}
		if primary := im.primaryThatMisses(s.Volume, m.ID, reports); primary != 0 {
			return fmt.Errorf("image %s: %w: %s does not reach %s, the primary of volume %s",
				s.Path, ErrSourceBlocked, m.Name, im.Cluster.NodeName(primary), volumeName)
		}
		for _, w := range reports[m.ID].Waits {
			if w.Volume == volumeName && !w.Refused {
				return fmt.Errorf("image %s: %w: guests on %s wait for volume %s: %s", s.Path, ErrSourceBlocked, m.Name, volumeName, w.Reason)
			}
		}
	}
	return nil
}

// nodesOn returns the node on a host. If none has that name, any may be meant, so it returns all.
func (im *Service) nodesOn(host string) []cluster.Member {
	all := im.Cluster.State().Nodes
	for i, m := range all {
		if r, _, _ := im.Peers.Latest(m.ID); (status.NodeStatus{Name: m.Name, Host: r.Machine.Host}).IsOn(host) {
			return all[i : i+1]
		}
	}
	return all
}

// primaryThatMisses returns the primary of a volume if that has no contact with node, and otherwise 0.
func (im *Service) primaryThatMisses(id volume.ID, node uint64, reports map[uint64]status.Report) uint64 {
	if _, answers := reports[node]; im.Replicas.Leads(uint64(id)) && !answers {
		return im.Self
	}
	for from, r := range reports {
		leads := slices.ContainsFunc(r.Leads, func(v status.VolumeStatus) bool { return v.ID == id })
		if leads && (slices.Contains(r.Misses, node) || slices.Contains(r.Silent, node)) {
			return from
		}
	}
	return 0
}
