package replica

import (
	"context"
	"fmt"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// Settings returns a volume's settings as this node knows them. The caller must not change them.
func (n *Node) Settings(id volume.ID) map[string]string {
	s := n.cluster.State()
	if v := s.VolumeByID(id); v != nil {
		return v.Settings
	}
	return nil
}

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
