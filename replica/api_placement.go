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
