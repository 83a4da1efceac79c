package group

import (
	"context"

	"trinas/replica/volume"
)

// Released fields and interface methods cannot be renamed. The rest of the package uses them through
// these functions, which have the usual names.

func (o *Options) inFlightBytes() int64 { return o.UnderWayBytes }

func (g *Group) allowsIndirectWrites() bool { return g.host.Deposits() }

func (g *Group) prepareIndirectEntries() error { return g.host.KeepReceipts() }

func (g *Group) repairBlock(ctx context.Context, bad *volume.BadBlock) error {
	return g.host.Mend(ctx, bad)
}

// DataNodes returns the voters that store data.
func (s *Status) DataNodes() []uint64 { return s.Keepers }
