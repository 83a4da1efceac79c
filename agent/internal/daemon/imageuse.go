package daemon

import (
	"context"

	"trinas/agent/image"
	"trinas/agent/internal/imageusers"
)

// ImageUse tells who uses an image, on all nodes.
func (d *daemon) ImageUse(ctx context.Context, volume, path string) (image.Use, error) {
	s, err := d.currentServices()
	if err != nil {
		return image.Use{}, err
	}
	return s.guarded.Use(ctx, volume, path)
}

// ForgetUser is told that a user without a connection has closed an image.
func (d *daemon) ForgetUser(ctx context.Context, volume, path string, pid int) error {
	s, err := d.currentServices()
	if err != nil {
		return err
	}
	return s.guarded.Forget(ctx, volume, path, pid)
}

// ForceDeleteVolume deletes a volume whatever is active in it.
func (d *daemon) ForceDeleteVolume(ctx context.Context, name string) error {
	s, err := d.currentServices()
	if err != nil {
		return err
	}
	return s.guarded.ForceDeleteVolume(ctx, name)
}

// answerUsage answers another agent's question about the use of images.
func (d *daemon) answerUsage(topic string, body []byte) ([]byte, error) {
	s, err := d.currentServices()
	switch {
	case err != nil:
		return nil, err
	case topic == imageusers.UsersTopic:
		return s.guarded.AnswerUsers(body)
	}
	return s.guarded.AnswerActive(body)
}
