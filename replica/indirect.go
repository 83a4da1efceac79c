package replica

import (
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/peers"
	"trinas/replica/volume"
)

// A version without indirect writes (volume/plan.go) cannot read a log that contains indirect
// entries. A node therefore writes none while an upgrade may still be rolled back, and marks its
// data directory with a new format before it writes the first.

// allowsIndirectWrites reports whether this node's replica may use indirect writes, which store large data once
// instead of in both the log and the volume.
func (n *Node) allowsIndirectWrites(id volume.ID) bool {
	return !n.opt.LogAll && (n.own.Load().Format == datadir.IndirectEntriesFormat || n.peers.AllSupport(id, peers.IndirectWrites))
}

// enableIndirectFormat prepares the data directory for indirect entries. It returns once the directory has
// a format that older versions refuse to open.
func (n *Node) enableIndirectFormat() error {
	if n.own.Load().Format == datadir.IndirectEntriesFormat {
		return nil
	}
	select {
	case n.identityLock <- struct{}{}:
		defer func() { <-n.identityLock }()
	case <-n.env.Closing():
		return ErrClosed
	}
	next := *n.own.Load()
	next.Format = datadir.IndirectEntriesFormat
	if err := next.Save(n.opt.Disk); err != nil {
		return err
	}
	n.own.Store(&next)
	return nil
}
