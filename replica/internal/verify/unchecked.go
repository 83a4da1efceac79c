package verify

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

// This file handles the blocks that only lack a checksum. They are compared with another replica
// before they are served. Without one they are served unchecked, and compared when one is back.

const (
	// aloneAfter is how long reads wait for another replica to confirm such blocks. That covers an
	// election. Later reads do not wait again.
	aloneAfter = 2 * time.Second
	// maxUnchecked bounds uncheckedExtents. Further extents are compared when they are read again.
	maxUnchecked = 4096
)

// uncheckedExtents are those that were served without a comparison.
type uncheckedExtents struct {
	mu     sync.Mutex
	served []volume.ExtentAt
}

// add reports whether the extent is the first one.
func (u *uncheckedExtents) add(at volume.ExtentAt) (first bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if first = len(u.served) == 0; len(u.served) < maxUnchecked && !slices.Contains(u.served, at) {
		u.served = append(u.served, at)
	}
	return first
}

func (u *uncheckedExtents) isEmpty() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return len(u.served) == 0
}

func (u *uncheckedExtents) take() (served []volume.ExtentAt) {
	u.mu.Lock()
	defer u.mu.Unlock()
	served, u.served = u.served, nil
	return served
}

// confirmBlock makes one attempt to compare an extent with the other replicas, because it has blocks
// without checksums. If no other replica is available, the blocks are served as they are: nothing
// says that they are damaged, and refusing them would stop a volume that has lost nothing.
func (vf *Verifier) confirmBlock(ctx context.Context, g *Replica, bad *volume.BadBlock) (outcome, error) {
	if !g.Leads() {
		return undecided, group.ErrNotPrimary
	}
	at, began := volume.ExtentOf(bad), time.Now()
	next, right, err := vf.repairFor(ctx, g, vf.Self, at.ID, at.Offset)
	switch {
	case errors.Is(err, errNotLeader):
		return undecided, err
	case err == nil:
		if g.alone.end(); !right && next == at.Offset+volume.ExtentBytes { // or else the extent is gone
			return undecided, nil
		}
		g.Volume.Tolerate(at.ID, at.Offset) // a write may have come before its checksums
		return repaired, nil
	case !errors.Is(err, errReplicaUnavailable) || g.alone.lasted(began) < aloneAfter:
		return undecided, nil
	}
	g.Volume.Tolerate(at.ID, at.Offset)
	if g.unchecked.add(at) {
		g.Log.Warn("blocks without checksums are served unchecked, because no other replica is available; they are compared when one is back",
			"event", "read-unchecked", "path", g.Volume.Path(at.ID), "offset", at.Offset)
	}
	return repaired, nil
}

// compareUnchecked ends the serving of unchecked blocks once another replica is available, and has
// those that were served compared.
func (vf *Verifier) compareUnchecked(ctx context.Context, g *Replica) {
	if g.unchecked.isEmpty() || g.Leader() == 0 {
		return
	}
	if current, _ := vf.currentPeers(g); current == 0 && g.Leads() {
		return
	}
	served := g.unchecked.take()
	g.Volume.EndTolerance()
	vf.Host.Go(func() {
		p := &pass{vf: vf, g: g}
		for i, at := range served {
			_, _, err := vf.askRepair(ctx, g, at.ID, at.Offset)
			if err != nil || p.pace.Wait(ctx, volume.ExtentBytes, p.bytesPerSecond()) != nil {
				for _, left := range served[i:] {
					g.unchecked.add(left)
				}
				return
			}
		}
	})
}
