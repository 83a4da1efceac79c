package control

import (
	"context"
	"net/http"

	"trinas/replica"
)

// PoolAgent is an Agent whose node can have named pools (level 14). The status lists them.
type PoolAgent interface {
	// AddPool checks a directory, and makes it a pool of this node.
	AddPool(ctx context.Context, name string, dir PoolDir) (Pool, error)
	// RemovePool removes a pool that has no replica from this node.
	RemovePool(ctx context.Context, name string) error
	// RebuildPool checks a directory, gives it to an unavailable pool of this node in place of its old
	// disk, and begins to rebuild the pool's replicas. An empty path means the pool's old one.
	RebuildPool(ctx context.Context, name string, dir PoolDir) (Pool, error)
}

// poolMover is an Agent that can move a pool of its node to another directory.
type poolMover interface {
	MovePool(ctx context.Context, name string, dir PoolDir) (Pool, error)
}

// PoolCluster is a Cluster that can create volumes in named pools. Its method is that of replica.Node.
type PoolCluster interface {
	CreateVolumeIn(ctx context.Context, name string, replicas int, pool string) (replica.VolumeStatus, error)
}

// PoolDir is the directory that an admin has chosen for a pool.
type PoolDir struct {
	Path string `json:"path,omitempty"` // absolute
	// OnRoot accepts a directory on the root file system, which is usually a mount point without its disk.
	OnRoot bool `json:"on_root,omitempty"`
}

// Pool describes a pool that has just got its directory.
type Pool struct {
	Node       string `json:"node"`
	Name       string `json:"name"`
	Path       string `json:"path"`
	Device     string `json:"device"` // or the ZFS dataset
	Mount      string `json:"mount"`
	FileSystem string `json:"file_system"`
	FreeBytes  uint64 `json:"free_bytes"`
	TotalBytes uint64 `json:"total_bytes"`
	// Rebuilds lists the volumes whose replicas on the old disk were given up.
	Rebuilds []string `json:"rebuilds,omitempty"`
	Warnings []string `json:"warnings"`
}

func noPools() error {
	return &Error{status: http.StatusNotImplemented, Text: "this agent does not support pools", Hint: "upgrade trinas on this node"}
}

func (s *Server) poolAgent() (PoolAgent, error) {
	if agent, ok := s.agent.(PoolAgent); ok {
		return agent, nil
	}
	return nil, noPools()
}

func (s *Server) poolRoutes(mux *http.ServeMux) {
	serve(mux, postPool, s.poolAgent, func(a PoolAgent, r request, in PoolDir) (Pool, error) {
		return a.AddPool(r.ctx, r.name, in)
	})
	serve(mux, deletePool, s.poolAgent, func(a PoolAgent, r request, _ none) (none, error) {
		return none{}, a.RemovePool(r.ctx, r.name)
	})
	serve(mux, postMovePool, s.poolAgent, func(a PoolAgent, r request, in PoolDir) (Pool, error) {
		if mover, ok := a.(poolMover); ok {
			return mover.MovePool(r.ctx, r.name, in)
		}
		return Pool{}, &Error{status: http.StatusNotImplemented, Text: "this agent cannot move a pool", Hint: "upgrade trinas on this node"}
	})
	serve(mux, postRebuildPool, s.poolAgent, func(a PoolAgent, r request, in PoolDir) (Pool, error) {
		return a.RebuildPool(r.ctx, r.name, in)
	})
}

// createVolume creates a volume in the pool that the request names.
func createVolume(ctx context.Context, c Cluster, req volumeRequest) (replica.VolumeStatus, error) {
	if req.Pool == "" {
		return c.CreateVolume(ctx, req.Name, req.Replicas)
	}
	if pools, ok := c.(PoolCluster); ok {
		return pools.CreateVolumeIn(ctx, req.Name, req.Replicas, req.Pool)
	}
	return replica.VolumeStatus{}, noPools()
}

// AddPool implements the request of PoolAgent.AddPool.
func (c *Client) AddPool(ctx context.Context, name string, dir PoolDir) (Pool, error) {
	return postPool.callAtLevel(ctx, c, poolsLevel, dir, name)
}

// RemovePool implements the request of PoolAgent.RemovePool.
func (c *Client) RemovePool(ctx context.Context, name string) error {
	return errorOf(deletePool.callAtLevel(ctx, c, poolsLevel, none{}, name))
}

// RebuildPool implements the request of PoolAgent.RebuildPool.
func (c *Client) RebuildPool(ctx context.Context, name string, dir PoolDir) (Pool, error) {
	return postRebuildPool.callAtLevel(ctx, c, poolsLevel, dir, name)
}

// MovePool checks a directory, gives it to a pool of this node, and begins to move the pool's replicas there.
func (c *Client) MovePool(ctx context.Context, name string, dir PoolDir) (Pool, error) {
	return postMovePool.callAtLevel(ctx, c, movePoolLevel, dir, name)
}

// CreateVolumeIn is CreateVolume on nodes that have the named pool. An agent that knows no pools refuses it.
func (c *Client) CreateVolumeIn(ctx context.Context, name string, replicas int, pool string, noTrash bool) (replica.VolumeStatus, error) {
	return postVolume.callAtLevel(ctx, c, poolsLevel, volumeRequest{Name: name, Replicas: replicas, NoTrash: noTrash, Pool: pool})
}
