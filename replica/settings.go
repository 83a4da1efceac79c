package replica

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// ChangeSetting sets one of a volume's settings, or removes it if value is "". The cluster's first
// setting needs every member to answer and to support settings.
func (n *Node) ChangeSetting(ctx context.Context, name, key, value string) error {
	s, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil || v.Settings[key] == value {
		return err
	}
	if !s.HadSetting() {
		err = n.peers.RequireEverywhere(ctx, peers.Protection)
	}
	errno := volume.OK
	if err == nil {
		_, errno, err = n.cluster.Propose(ctx, cluster.Command{Do: cluster.ChangeSetting, Volume: &cluster.Volume{ID: v.ID},
			Setting: &cluster.Setting{Key: key, Value: value}})
	}
	switch {
	case err != nil:
		return fmt.Errorf("change the settings of volume %q: %w", name, err)
	case errno == volume.ENOSPC:
		return fmt.Errorf("volume %q has the maximum of %d settings: remove some of its guests' exceptions", name, cluster.MaxSettings)
	case errno != volume.OK:
		return catalog.NoVolume(name)
	}
	return nil
}

// Configure changes a setting that admins may change (trinas volume set). It takes the value as they
// type it, and returns it as VolumeStatus.Settings shows it.
func (n *Node) Configure(ctx context.Context, name, key, value string) (shown string, err error) {
	row, found := cluster.FindAdminSetting(key)
	if !found {
		return "", fmt.Errorf("volume %q: this agent knows no setting %.40q that admins can change: see trinas volume set --help, or upgrade and restart the agent", name, key)
	}
	return n.configure(ctx, name, row, value)
}

func (n *Node) configure(ctx context.Context, name string, row cluster.AdminSetting, value string) (shown string, err error) {
	stored, err := row.Stored(value)
	if limit := cluster.MaxSettingBytes - len(row.Key); err == nil && len(stored) > limit {
		err = fmt.Errorf("the value has %d bytes: shorten it to %d", len(stored), limit)
	}
	if err != nil {
		return "", fmt.Errorf("%s of volume %s: %w", row.Key, name, err)
	}
	if shown = row.Shown(stored); row.Key == cluster.PoolSetting {
		err = n.placement.CheckPoolChange(ctx, name, shown)
	}
	if err == nil {
		err = n.ChangeSetting(ctx, name, row.Key, stored)
	}
	if err != nil {
		return "", err
	}
	if row.Key == cluster.TrashSetting { // it keeps its released event
		n.log.Info("the trash was configured", "event", "protection-changed", "volume", name, "trash", shown)
	} else {
		n.log.Info("a setting was changed", "event", "setting-changed", "volume", name, "setting", row.Key, "value", shown)
	}
	return shown, nil
}

// SetTrash sets how long a volume keeps removed disks. 0 turns the trash off. What it holds then
// expires after DefaultTrashTime.
func (n *Node) SetTrash(ctx context.Context, name string, keep time.Duration) error {
	_, err := n.Configure(ctx, name, cluster.TrashSetting, keep.String())
	return err
}

// TrashTime returns how long a volume keeps removed disks, or 0 if its trash is off.
func (n *Node) TrashTime(id volume.ID) time.Duration { return n.expiry.TrashTime(id) }

// RefusesPoints reports whether a volume that this node leads is so full that a new restore point would
// push out older ones.
func (n *Node) RefusesPoints(id volume.ID) bool { return n.expiry.RefusesPoints(id) }

// Settings returns a volume's settings as this node knows them. The caller must not change them.
func (n *Node) Settings(id volume.ID) map[string]string { return n.cluster.Settings(id) }
