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
	return !n.opt.LogAll && (n.keys.Identity().Format == datadir.IndirectEntriesFormat || n.peers.AllSupport(id, peers.IndirectWrites))
}
