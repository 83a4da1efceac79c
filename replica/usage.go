package replica

import (
	"context"
	"errors"
	"fmt"

	"trinas/replica/internal/images"
	"trinas/replica/volume"
)

// ErrNoReplica means that this node has no replica of a volume in service.
var ErrNoReplica = errors.New("this node has no replica in service")

// MirrorDir is the directory in a volume's root that holds the state of its mirrors.
const MirrorDir = ".trinas-mirror"

// Usage divides the used space of this node's replica of a volume by file. listed selects the files
// to list (volume.UsageOptions). current reports whether the replica had caught up with all
// acknowledged writes before ctx ended. Errors: ErrNoReplica.
func (n *Node) Usage(ctx context.Context, id volume.ID, listed func(dir, name string) bool) (u volume.Usage, current bool, err error) {
	g := n.replicas.OfVolume(id)
	if g == nil {
		return u, false, fmt.Errorf("volume %s: %w", n.cluster.VolumeName(id), ErrNoReplica)
	}
	current = g.CatchUp(ctx) == nil
	return g.Volume.Usage(volume.UsageOptions{Listed: listed, Views: images.SnapshotDir, Copies: MirrorDir}), current, nil
}
