package daemon

import (
	"cmp"
	"context"

	"trinas/agent/control"
	"trinas/agent/internal/space"
	"trinas/replica"
)

// recordGrowth samples the volumes' used space for the forecast of trinas df.
func (d *daemon) recordGrowth(ctx context.Context, node *replica.Node) error {
	_, files := d.ownDir()
	history, err := unlessDiskHangs(d, func() *space.History { return space.OpenHistory(files, d.log) }, nil)
	if err != nil {
		return err
	}
	d.growth.Store(history)
	d.background.Go(func() {
		history.Record(ctx, func() []replica.VolumeStatus { return node.Known().Volumes })
	})
	return nil
}

// Space returns the space of a volume, or of all volumes if name is "".
func (d *daemon) Space(ctx context.Context, name string, images bool) (control.Space, error) {
	s, err := d.currentServices()
	if err != nil {
		return control.Space{}, err
	}
	return space.Report(ctx, s.node, cmp.Or(d.growth.Load(), &space.History{}), name, images)
}
