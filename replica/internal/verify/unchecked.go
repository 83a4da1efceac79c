package verify

import (
	"context"
	"errors"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file handles the blocks that only lack a checksum. They are compared with another replica
// before they are served. Without one they are served unchecked, and compared when one is back
// (queue.go).

// aloneAfter is how long reads wait for another replica to confirm such blocks. That covers an election.
// Later reads do not wait again until a comparison has succeeded, or a minute has passed without such a read.
// A flapping link would otherwise delay the reads of intact blocks again and again.
const aloneAfter = 2 * time.Second

// confirmBlock makes one attempt to compare an extent with the other replicas, because it has blocks
// without checksums. If no other replica is available, the blocks are served as they are: nothing
// says that they are damaged, and refusing them would stop a volume that has lost nothing.
func (vf *Verifier) confirmBlock(ctx context.Context, g *Replica, bad *volume.BadBlock) (outcome, error) {
	if !g.Leads() {
		return undecided, group.ErrNotPrimary
	}
	at, began := volume.ExtentOf(bad), time.Now()
	res, err := vf.repairFor(ctx, g, vf.Self, at.ID, at.Offset)
	switch {
	case errors.Is(err, errNotLeader):
		return undecided, err
	case err == nil:
		if g.alone.end(); !res.repaired && res.next == at.Offset+volume.ExtentBytes { // or else the extent is gone
			return undecided, nil
		}
		g.Volume.Tolerate(at.ID, at.Offset) // a write may have come before its checksums
		return repaired, nil
	case !errors.Is(err, errReplicaUnavailable) || g.alone.lasted(began) < aloneAfter:
		return undecided, nil
	}
	g.Volume.Tolerate(at.ID, at.Offset)
	if g.repairs.addUnchecked(at) {
		g.Log.Warn("blocks without checksums are served unchecked, because no other replica is available; they are compared when one is back",
			"event", "read-unchecked", "path", g.Volume.Path(at.ID), "offset", at.Offset)
	}
	return repaired, nil
}
