package group

import (
	"context"
	"time"
)

// The leader reclaims the space that snapshots have left behind by proposing garbage collection
// entries (Volume.NextGCStep), one at a time. To keep guests from noticing, each step is followed
// by a pause of several times its duration.
const (
	gcPauseFactor = 4 // length of the pause as a multiple of the step's duration
	gcMinPause    = 2 * time.Millisecond
)

// CollectGarbage reclaims the space that no file or snapshot needs any more, for as long as this
// member is the leader. It returns when no garbage is left for now or when it cannot proceed, so
// the caller must call it again later. All replicas of a volume with snapshots support these
// entries, including replicas that are currently down.
func (g *Group) CollectGarbage(ctx context.Context) {
	v := g.view.Load()
	for g.Serves(v) && g.tryBeginObjectRead() {
		began := time.Now()
		op, err := g.Volume.NextGCStep()
		g.endObjectRead()
		switch bad := badBlock(err); {
		case bad != nil:
			if g.host.Mend(ctx, bad) != nil {
				return
			}
			continue
		case err != nil:
			g.Fail(err)
			return
		case op == nil || !g.hasSpaceFor(op):
			return
		}
		enc, err := op.Encode(nil)
		if err != nil {
			g.Log.Debug("cannot reclaim the space of snapshots", "err", err)
			return
		}
		g.Stamp(enc)
		if _, _, err := g.ProposeHere(enc); err != nil {
			return
		}
		select {
		case <-time.After(gcMinPause + gcPauseFactor*time.Since(began)):
		case <-v.ended():
			return
		case <-ctx.Done():
			return
		}
	}
}
