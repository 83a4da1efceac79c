package replica

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"trinas/replica/volume"
)

// ErrNotActive: an image is not active on this node, so nobody may write it from here as a disk of its own.
var ErrNotActive = errors.New("the image is not active on this node")

// ErrShutOut: it was, until others have activated it while this node was away.
var ErrShutOut = errors.New("the image was activated elsewhere while this node was away")

// KnowDisks refuses while a node that keeps the volume does not know guests' disks without NFS, which it names.
func (n *Node) KnowDisks(ctx context.Context, id volume.ID) error {
	return n.requireSupport(ctx, id, featureDisks)
}

// Attach gives a new connection to an image a number, under which its changes go (volume.Sender). Of this node's other connections
// to it only others go on: what the rest have under way is refused from now on, wherever it is. Returns once a majority has synced
// that. Errors: ErrNoVolume, ErrNoImage, ErrNotActive, ErrShutOut, ctx's, and KnowDisks'.
func (n *Node) Attach(ctx context.Context, id volume.ID, file volume.FileID, gen uint32, others []uint64) (attachment uint64, err error) {
	if err := n.KnowDisks(ctx, id); err != nil {
		return 0, err
	}
	op, res := volume.Op{Kind: volume.Attach, ID: n.requests.next(), File: file, Gen: gen, Others: others}, volume.Result{}
	if err := n.Do(ctx, id, &op, &res); err != nil {
		return 0, err
	}
	switch res.Err {
	case volume.OK:
		return res.Verifier, nil
	case volume.EFENCED:
		if res.Count == 1 {
			return 0, ErrShutOut
		}
		return 0, ErrNotActive
	case volume.EMLINK:
		return 0, fmt.Errorf("it has %d connections, the most there may be: close some", volume.MaxAttachments)
	}
	return 0, fmt.Errorf("%w: %w", ErrNoImage, syscall.Errno(res.Err))
}
