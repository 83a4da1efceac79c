package group

import (
	"context"

	"trinas/replica/volume"
)

// CrossCheck is the result of Config.CrossCheck.
type CrossCheck struct {
	Repaired bool             // a majority has replaced data, so what was read before may be wrong
	Disputes []volume.Dispute // they must not be copied
}

// compareWithPeers calls Config.CrossCheck. resyncing is 0 for a merge.
func (g *Group) compareWithPeers(ctx context.Context, extents []volume.ExtentAt, resyncing uint64) (CrossCheck, error) {
	if g.crossCheck == nil || len(extents) == 0 {
		return CrossCheck{}, nil
	}
	return g.crossCheck(ctx, extents, resyncing)
}
