package replica

import (
	"context"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// This file keeps the exported names of earlier releases.

// Deprecated: Use SetHostReport.
func (n *Node) Tell(m Machine) { n.SetHostReport(m) }

// Deprecated: Use HostReports.
func (n *Node) Told() []Told { return n.HostReports() }

// Deprecated: Use AwaitVoter.
func (n *Node) Welcomed(ctx context.Context) error { return n.AwaitVoter(ctx) }

// Deprecated: Use Stats.
type Figures = Stats

// Deprecated: Use VolumeStats.
type VolumeFigures = VolumeStats

// Deprecated: Use LoopProgress.
type Vital = LoopProgress

// Deprecated: Use cluster.Volume.
type VolumeInfo = cluster.Volume

// Deprecated: Use Stats.
func (n *Node) Figures() Stats { return n.Stats() }

// Deprecated: Use RequireNBD.
func (n *Node) KnowDisks(ctx context.Context, id volume.ID) error { return n.RequireNBD(ctx, id) }

// Deprecated: Use MakeDirectories.
func (n *Node) MakeFolders(ctx context.Context, volumeName string, paths []string) error {
	return n.MakeDirectories(ctx, volumeName, paths)
}

// Deprecated: Use ShouldSplit, which also considers the write.
func (n *Node) WantsSplitWrites(vol volume.ID) bool { return n.HasSmallWrites(vol) }
