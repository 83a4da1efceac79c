package daemon

import (
	"context"

	"trinas/agent/image"
)

// ImageUse returns the users of an image on all nodes.
func (d *daemon) ImageUse(ctx context.Context, volume, path string) (image.Use, error) {
	s, err := d.currentServices()
	if err != nil {
		return image.Use{}, err
	}
	return s.guarded.Use(ctx, volume, path)
}

// ForgetUser records that a user without a connection has closed an image.
func (d *daemon) ForgetUser(ctx context.Context, volume, path string, pid int) error {
	s, err := d.currentServices()
	if err != nil {
		return err
	}
	return s.guarded.Forget(ctx, volume, path, pid)
}

// ForceDeleteVolume deletes a volume even if it has active images.
func (d *daemon) ForceDeleteVolume(ctx context.Context, name string) error {
	s, err := d.currentServices()
	if err != nil {
		return err
	}
	return s.guarded.ForceDeleteVolume(ctx, name)
}
