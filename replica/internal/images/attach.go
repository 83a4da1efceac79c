package images

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// ErrNotActive means that an image is not active on this node, so it cannot be attached here as a
// writable disk.
var ErrNotActive = errors.New("the image is not active on this node")

// ErrShutOut means that this node is fenced: the image was active here until another node activated
// it while this one was unreachable.
var ErrShutOut = errors.New("the image was activated elsewhere while this node was away")

// RequireNBD returns an error if a data node of the volume does not support guests' disks over NBD.
// See replica.Node.KnowDisks.
func (im *Service) RequireNBD(ctx context.Context, id volume.ID) error {
	return im.Peers.RequireSupport(ctx, id, peers.Disks)
}

// Attach assigns a number to a new connection to an image. See replica.Node.Attach.
func (im *Service) Attach(ctx context.Context, id volume.ID, file volume.FileID, gen uint32, others []uint64) (attachment uint64, err error) {
	if err := im.RequireNBD(ctx, id); err != nil {
		return 0, err
	}
	op, res := volume.Op{Kind: volume.Attach, ID: im.requests.Next(), File: file, Gen: gen, Others: others}, volume.Result{}
	if err := im.Do(ctx, id, &op, &res); err != nil {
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
		return 0, fmt.Errorf("it has %d connections, which is the maximum: close some", volume.MaxAttachments)
	}
	return 0, fmt.Errorf("%w: %w", ErrNoImage, syscall.Errno(res.Err))
}
