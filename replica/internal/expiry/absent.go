package expiry

import (
	"context"
	"slices"
	"time"

	"trinas/replica/internal/local"
)

// While a node is absent, writes need all of the remaining majority. One full disk among them then blocks
// a volume that is far from full. That ends with the node's return, so nothing is deleted in advance.

// blocksWrite reports whether a write waits for space, and the last deletion for it has had time to show.
func (r *release) blocksWrite(now time.Duration) bool {
	waited, last := time.Duration(r.waited.Load()), time.Duration(r.last.Load())
	return waited != 0 && now-waited < shortFor && (last == 0 || now-last >= blockedSettle)
}

// evictForWrite deletes snapshots for a write of a volume that this node leads. It takes them from that
// volume, or else from another one in its pool, whose primary knows nothing of the write. It deletes
// nothing from a volume whose snapshots could not free enough.
func (x *Expirer) evictForWrite(ctx context.Context, own *local.Replica) {
	lack := own.ShortfallBytes()
	others := slices.DeleteFunc(slices.Clone(x.Replicas.List()), func(g *local.Replica) bool { return g == own || g.Volume == nil || g.Pool != own.Pool })
	for _, g := range slices.Insert(others, 0, own) {
		if lack == 0 || x.expendableBytes(g) < lack {
			continue
		}
		if g != own {
			r := x.releases.of(g)
			if !r.running.CompareAndSwap(false, true) {
				return
			}
			defer r.running.Store(false)
			x.releases.of(own).last.Store(int64(max(x.Clock(), 1)))
		}
		x.evict(ctx, g, lack, 0)
		return
	}
}

// expendableBytes is at least what deleting all snapshots that may give way would free.
func (x *Expirer) expendableBytes(g *local.Replica) (sum uint64) {
	for _, prefix := range x.expendable(g, 0) {
		for _, s := range g.Volume.SnapshotsNamed(prefix) {
			sum += s.UsedBytes
		}
	}
	return min(sum, g.Volume.UsedBytes())
}
