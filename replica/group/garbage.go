package group

import (
	"context"
	"time"
)

// Room that snapshots have left behind comes back by entries of the primary (volume.Upkeep), one after the other. Guests are not to feel
// them: after each comes a pause of several times what it took.
const (
	giveBackShare = 4 // one part work, so many parts pause
	giveBackPause = 2 * time.Millisecond
)

// CollectGarbage gives back what no file and no snapshot needs any more, while this member leads. It returns when nothing is left for now, or
// when something is in the way: it is to be called again. All who keep a volume with snapshots know these entries, also those that are off now.
func (g *Group) CollectGarbage(ctx context.Context) {
	v := g.view.Load()
	for g.Serves(v) && g.enterObjects() {
		began := time.Now()
		op, err := g.Volume.NextGCStep()
		g.leaveObjects()
		switch bad := badBlock(err); {
		case bad != nil:
			if g.host.Mend(ctx, bad) != nil {
				return
			}
			continue
		case err != nil:
			g.Fail(err)
			return
		case op == nil || !g.hasRoom(op):
			return
		}
		enc, err := op.Encode(nil)
		if err != nil {
			g.Log.Debug("cannot give room of snapshots back", "err", err)
			return
		}
		g.Stamp(enc)
		if _, _, err := g.ProposeHere(enc); err != nil {
			return
		}
		select {
		case <-time.After(giveBackPause + giveBackShare*time.Since(began)):
		case <-v.ended():
			return
		case <-ctx.Done():
			return
		}
	}
}
