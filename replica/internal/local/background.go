package local

import (
	"context"
	"time"
)

// writebackTime is roughly how long a guest's writes stay in memory before they are written back. A
// block that is overwritten repeatedly is written to the disk once in that time.
const writebackTime = 10 * time.Second

// WriteBack starts the writeback of each volume that has dirty data and no writeback running. The
// writeback is paced, because a disk that receives thousands of blocks at once takes twice as long
// for each synced log write in the meantime.
func (sv *Supervisor) WriteBack() {
	for _, g := range sv.Replicas.List() {
		if g.Volume == nil || g.Volume.DirtyBytes() == 0 || !g.writesBack.CompareAndSwap(false, true) {
			continue
		}
		sv.Go(func() {
			defer g.writesBack.Store(false)
			g.WriteBack(writebackTime)
		})
	}
}

// gcInterval is how often a leader checks for space to reclaim from snapshots. An obstacle, such
// as blocks that have not been compared yet, may persist for a long time.
const gcInterval = 5 * time.Second

// CollectGarbage starts garbage collection, which reclaims that space, on each volume that this node
// leads. It does not wait for gcInterval if writes may be waiting for it.
func (sv *Supervisor) CollectGarbage(ctx context.Context) {
	now := sv.Clock()
	for _, g := range sv.Replicas.List() {
		due := now-g.lastGC >= gcInterval || g.IsShortOfSpace()
		if g.Volume == nil || !g.Volume.Layered() || !g.Leads() || !due || !g.gcRunning.CompareAndSwap(false, true) {
			continue
		}
		g.lastGC = now
		sv.Go(func() {
			defer g.gcRunning.Store(false)
			g.CollectGarbage(ctx)
		})
	}
}
