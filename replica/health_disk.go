package replica

import (
	"trinas/replica/internal/diskerrors"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file counts the read errors of the node's disks, and gives up a disk that has many.

// readErrorsOf returns the function that counts an unreadable sector in a pool. That never blocks.
func (n *Node) readErrorsOf(p *pool.Pool) func(error) {
	return func(err error) {
		if p.ReadErrors.Add(n.opt.Clock()); p.IsDefault() {
			n.opt.DataDisk.noteReadError(n.opt.Clock(), n.env.Context().Err() != nil)
		}
		n.log.Error("the disk cannot read a sector", "event", "disk-read-error", "err", err)
	}
}

// blockedVolumes returns the volumes that are not served. The reports at hand may be older than an election, so it
// asks the other nodes before it names any.
func (n *Node) blockedVolumes() []volume.ID {
	if len(status.BlockedVolumes(new(n.Known()))) == 0 {
		return nil
	}
	return status.BlockedVolumes(new(n.status(n.peers.GatherQuickly(n.env.Context()))))
}

// giveUpFailingDisks takes the replicas on a failing disk out of service, if their volumes can spare
// them. They are reopened later, like any failed replica.
func (n *Node) giveUpFailingDisks() {
	for _, p := range n.pools.List() {
		if !p.ReadErrors.IsFailing(n.opt.Clock()) {
			continue
		}
		st := n.Known()
		for g := range n.replicas.In(p) {
			if g.Volume != nil && status.CanSpare(&st, volume.ID(g.ID), n.id) {
				g.Fail(diskerrors.ErrFailing)
			}
		}
	}
}

// dataDirSpace returns the space of the default pool, which older releases and programs know as the node's.
func (n *Node) dataDirSpace() *diskspace.Space { return n.space.Of(n.pools.Default()) }
