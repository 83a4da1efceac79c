package replica

import "context"

// This file has the exported methods that place replicas. internal/placement and internal/local
// implement them.

// RetryReplica immediately tries to reopen this node's replica of a volume, which must be out of
// service. If the replica stays out of service, it returns the reason.
func (n *Node) RetryReplica(ctx context.Context, name string) error {
	return n.supervisor.Retry(ctx, name)
}

// RebuildReplica rebuilds this node's replica of a volume from the other replicas. The replica must
// be out of service. It returns once the request is durable; the rebuild continues automatically,
// even after a crash. On a node without a replica, it creates the replica that the volume is
// missing after an unfinished rebuild. With discard, the old copy is removed first instead of after
// the new one is complete, so the disk needs no space for both. An error explains what prevents the
// rebuild.
func (n *Node) RebuildReplica(ctx context.Context, name string, discard bool) error {
	return n.supervisor.Rebuild(ctx, name, discard)
}

// CreateVolume creates a volume on the given number of nodes, and returns once it has a primary and
// every replica is UpToDate. 2 means two data replicas and the witness. 0 means three replicas if
// possible, otherwise two and the witness, otherwise one until the cluster has enough nodes.
func (n *Node) CreateVolume(ctx context.Context, name string, replicas int) (VolumeStatus, error) {
	return n.placement.CreateVolume(ctx, name, replicas, DefaultPool)
}

// DeleteVolume permanently removes a volume and every copy of its data.
func (n *Node) DeleteVolume(ctx context.Context, name string) error {
	return n.placement.DeleteVolume(ctx, name)
}

// MoveVolume moves a volume's replica from one node to another. If to is "", it chooses the target.
// It returns once the move is committed to the cluster log. VolumeStatus.Leaving shows the move as
// in progress until the new replica is UpToDate and the old one has left the volume's group. An
// error explains what prevents the move.
func (n *Node) MoveVolume(ctx context.Context, name, from, to string) error {
	return n.placement.MoveVolume(ctx, name, from, to)
}

// RemoveNode starts removing a node from the cluster, and returns once that is committed to the
// cluster log. The removal continues until the node's replicas have moved. The node may be dead:
// its replicas are then rebuilt from the other replicas.
func (n *Node) RemoveNode(ctx context.Context, name string) error {
	return n.placement.RemoveNode(ctx, name)
}

// SetReplicas changes a volume to count data replicas. A count of 2 means two data replicas and the
// witness. It returns once the change is committed to the cluster log. The change is complete when
// VolumeStatus shows that many UpToDate replicas and no leaving node. An error explains what
// prevents the change.
func (n *Node) SetReplicas(ctx context.Context, name string, count int) error {
	return n.placement.SetReplicas(ctx, name, count)
}
