package replica

import (
	"trinas/replica/internal/diskerrors"
	"trinas/replica/internal/status"
	"trinas/replica/volume"
)

// This file counts the read errors of the node's disk, and gives up a disk that has many.

// noteReadError counts an unreadable sector. It never blocks.
func (n *Node) noteReadError(err error) {
	n.diskErrors.Add(n.opt.Clock())
	n.log.Error("the disk cannot read a sector", "event", "disk-read-error", "err", err)
}

// giveUpFailingDisk takes the replicas out of service that their volumes can spare, if the disk is
// failing. They are reopened later, like any failed replica.
func (n *Node) giveUpFailingDisk() {
	if !n.diskErrors.IsFailing(n.opt.Clock()) {
		return
	}
	st := n.Known()
	for _, g := range n.replicas.List() {
		if g.Volume != nil && status.CanSpare(&st, volume.ID(g.ID), n.id) {
			g.Fail(diskerrors.ErrFailing)
		}
	}
}
