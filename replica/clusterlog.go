package replica

import (
	"context"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/volume"
)

// clusterLog is the node as a catalog.Log. A witness and a diskless node have no log, and ask the
// other nodes instead.
type clusterLog struct{ n *Node }

func (l clusterLog) CatchUp(ctx context.Context) error {
	if l.n.IsWitness() {
		return l.n.fetchState(ctx, true)
	}
	if l.n.diskless != nil {
		return l.n.awaitCurrentState(ctx)
	}
	g := l.n.replicas.Get(cluster.Group)
	if g == nil { // the node is starting or stopping
		return group.ErrClosed
	}
	return g.CatchUp(ctx)
}

func (l clusterLog) Commit(ctx context.Context, entry []byte) (index uint64, errno volume.Errno, err error) {
	if err := l.n.env.RequireData(); err != nil {
		return 0, 0, err
	}
	g := l.n.replicas.Get(cluster.Group)
	if g == nil {
		return 0, 0, group.ErrClosed
	}
	if index, errno, err = g.Propose(ctx, entry); err == nil {
		err = g.AwaitApplied(ctx, index)
	}
	return index, errno, err
}

// openCatalog reads the cluster state from the disk. wrong holds the errors of the state files that
// are damaged or missing.
func (n *Node) openCatalog() (wrong []error, err error) {
	m, wrong, err := cluster.Open(n.opt.Disk, n.identity.Name)
	if err != nil {
		return nil, err
	}
	n.cluster = catalog.New(m, clusterLog{n}, n.env.Closing())
	return wrong, datadir.ClearUnfinished(n.opt.Disk)
}

// clusterLogEnd returns the last entry of this data node's log of the cluster group.
func (n *Node) clusterLogEnd() (term, index uint64) {
	log := n.wal.Group(cluster.Group)
	index, _ = log.LastIndex()
	term, _ = log.Term(index)
	return term, index
}
