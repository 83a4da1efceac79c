package daemon

import (
	"context"

	"trinas/agent/image"
	"trinas/agent/internal/imageusers"
)

// ImageUse tells who uses an image, on all nodes.
func (d *daemon) ImageUse(ctx context.Context, volume, path string) (image.Use, error) {
	node, err := d.guardedNode()
	if err != nil {
		return image.Use{}, err
	}
	return node.Use(ctx, volume, path)
}

// ForgetUser is told that a user without a connection has closed an image.
func (d *daemon) ForgetUser(ctx context.Context, volume, path string, pid int) error {
	node, err := d.guardedNode()
	if err != nil {
		return err
	}
	return node.Forget(ctx, volume, path, pid)
}

// ForceDeleteVolume deletes a volume whatever is active in it.
func (d *daemon) ForceDeleteVolume(ctx context.Context, name string) error {
	node, err := d.guardedNode()
	if err != nil {
		return err
	}
	return node.ForceDeleteVolume(ctx, name)
}

// answerUsage answers another agent's question about the use of images.
func (d *daemon) answerUsage(topic string, body []byte) ([]byte, error) {
	node, err := d.guardedNode()
	switch {
	case err != nil:
		return nil, err
	case topic == imageusers.UsersTopic:
		return node.AnswerUsers(body)
	}
	return node.AnswerActive(body)
}
