package replica

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/status"
	"trinas/replica/wal"
)

// This file handles a diskless node that has lost its log device, and still has its data disk.

const saveWithRescue = "save what you need with trinas rescue copy --without-log"

// LacksLog reports whether the log's directory in a data directory is missing or has no segment. It
// returns false if that directory cannot be read, because the log may then be intact.
func LacksLog(fsys disk.FS) bool {
	exists, err := wal.Exists(fsys.Sub(datadir.LogDir))
	return err == nil && !exists
}

// HasLostLog reports whether a data directory belongs to this node, and lacks its log. PrepareNewDisk
// accepts such a directory, and deletes the replicas in it.
func (n *Node) HasLostLog(fsys disk.FS) bool {
	id, err := datadir.ReadIdentity(fsys)
	return err == nil && id.Cluster == n.identity.Cluster && id.Node == n.id && LacksLog(fsys)
}

// checkSpareCopies returns an error if this node's old replica of a volume may have the last good copy
// of a block, unless the volume's loss is accepted.
func (n *Node) checkSpareCopies(ctx context.Context, volumes []cluster.Volume, accepted []string) error {
	st := n.status(n.placement.AwaitStates(ctx, volumes))
	var needed []string
	for _, v := range volumes {
		if !slices.Contains(accepted, v.Name) && !status.CanSpare(&st, v.ID, n.id) {
			needed = append(needed, v.Name)
		}
	}
	if len(needed) == 0 {
		return nil
	}
	return fmt.Errorf("the rebuild would delete this node's copy of volume %s, whose other replicas are behind, damaged or on a disk with read errors: "+
		"mount the old log device again, or let them catch up (trinas health); otherwise %s, and add --accept-loss %s",
		strings.Join(needed, ", "), saveWithRescue, strings.Join(needed, ","))
}
