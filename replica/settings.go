package replica

import (
	"context"
	"fmt"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/expiry"
	"trinas/replica/internal/peers"
	"trinas/replica/text"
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

// The limits of SetTrash.
const (
	minTrashTime = time.Minute
	maxTrashTime = 366 * 24 * time.Hour
)

// SetTrash sets how long a volume keeps removed disks. 0 turns the trash off. What it holds then
// expires after DefaultTrashTime.
func (n *Node) SetTrash(ctx context.Context, name string, keep time.Duration) error {
	value, shown := "", "off"
	if keep != 0 {
		value, shown = keep.String(), text.ExactDuration(keep)
		if keep < minTrashTime || keep > maxTrashTime {
			return fmt.Errorf("volume %q: the trash keeps disks for 1m to 366d, not for %s: choose another time, or off", name, shown)
		}
	}
	if err := n.ChangeSetting(ctx, name, expiry.TrashSetting, value); err != nil {
		return err
	}
	n.log.Info("the trash was configured", "event", "protection-changed", "volume", name, "trash", shown)
	return nil
}

// TrashTime returns how long a volume keeps removed disks, or 0 if its trash is off.
func (n *Node) TrashTime(id volume.ID) time.Duration { return n.expiry.TrashTime(id) }

// RefusesPoints reports whether a volume that this node leads is so short of space that it would
// delete a new restore point again.
func (n *Node) RefusesPoints(id volume.ID) bool { return n.expiry.RefusesPoints(id) }

// Settings returns a volume's settings as this node knows them. The caller must not change them.
func (n *Node) Settings(id volume.ID) map[string]string { return n.cluster.Settings(id) }
