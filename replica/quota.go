package replica

import (
	"context"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// A quota is part of the cluster's state. The primary enforces it where it checks for free space
// (group/space.go), so Apply does not depend on it, and clients see a volume that is full.

// MinQuotaBytes is the smallest quota. A smaller one is most likely a size without its unit.
const MinQuotaBytes = 4 << 20

// SetQuota limits a volume's used space to quotaBytes, rounded down to whole blocks. 0 removes the
// limit. Unless force is set, it refuses a quota that the volume has already reached. The quota is
// in effect once the primary has applied it, which can be a moment after SetQuota returns.
func (n *Node) SetQuota(ctx context.Context, name string, quotaBytes uint64, force bool) error {
	s, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	if quotaBytes > 0 && quotaBytes < MinQuotaBytes {
		return fmt.Errorf("volume %q: a quota of %s is below the minimum of %s: give the size with its unit, such as 500G",
			name, text.Bytes(quotaBytes), text.Bytes(MinQuotaBytes))
	}
	if quotaBytes -= quotaBytes % disk.BlockBytes; quotaBytes == v.QuotaBytes {
		return nil
	}
	if !s.HadQuota() {
		err = n.peers.RequireEverywhere(ctx, peers.Quotas)
	}
	if err == nil && quotaBytes > 0 && !force {
		err = n.checkBelowQuota(ctx, v.ID, quotaBytes)
	}
	errno := volume.OK
	if err == nil {
		_, errno, err = n.cluster.Propose(ctx, cluster.Command{Do: cluster.SetQuota, Volume: &cluster.Volume{ID: v.ID, QuotaBytes: quotaBytes}})
	}
	switch {
	case err != nil:
		return fmt.Errorf("set the quota of volume %q: %w", name, err)
	case errno != volume.OK:
		return catalog.NoVolume(name)
	}
	quota := "none"
	if quotaBytes > 0 {
		quota = text.Bytes(quotaBytes)
	}
	n.log.Info("the quota was changed", "event", "quota-changed", "volume", name, "quota", quota)
	return nil
}

// checkBelowQuota fails if the volume would be full with that quota.
func (n *Node) checkBelowQuota(ctx context.Context, id volume.ID, quotaBytes uint64) error {
	op, res := volume.Op{Kind: volume.FSStat, File: volume.RootID, Gen: 1}, volume.Result{}
	if err := n.Do(ctx, id, &op, &res); err != nil {
		return err
	}
	if used := res.Space.TotalBytes - res.Space.FreeBytes; used+volume.MaxIOBytes > quotaBytes {
		return fmt.Errorf("it already uses %s, so a quota of %s would refuse all new data and pause its guests: choose a larger one, or add --force",
			text.Bytes(used), text.Bytes(quotaBytes))
	}
	return nil
}
