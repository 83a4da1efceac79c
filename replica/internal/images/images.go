// Package images activates, attaches, snapshots and clones guests' disks. It resolves the paths that
// users give, submits the operations, and turns their refusals into error messages.
//
// It must never decide who may write an image: the volume's state machine does. Floor 3.
package images

import (
	"context"

	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// Network is the part of the transport that a Service uses.
type Network interface {
	Call(ctx context.Context, to uint64, parts ...[]byte) ([]byte, error)
}

// Config holds what a Service needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Peers    *peers.Table
	Replicas *local.Table
	Net      Network
	// Do executes an operation on the volume's primary (replica.Node.Do).
	Do func(ctx context.Context, vol volume.ID, op *volume.Op, res *volume.Result) error
	// UnfitFor returns the reason why this node should take no new guests of a volume, or "".
	UnfitFor func(volumeName string) string
	// UnlessCutOff calls do with a context that ends when this node is cut off from a volume.
	UnlessCutOff func(ctx context.Context, volumeName string, do func(context.Context) error) error
}

// Service acts on images for one node.
type Service struct {
	Config
	requests    *volume.RequestIDs
	activations activations
	fenced      fencedNotes
}

// New returns a service that has activated no image.
func New(c Config) *Service {
	return &Service{Config: c, requests: volume.NewRequestIDs(c.Self, "images")}
}
