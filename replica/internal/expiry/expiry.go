// Package expiry deletes the snapshots that trinas took automatically. A volume's primary deletes the
// trash when it expires. When the volume is short of space, it deletes first the trash, then restore
// points, and then a mirror's holds. A write that lacks space waits for that (group/space.go). An
// absent node does not make a volume short of space: only a write that waits does then (absent.go).
//
// The package must never delete a snapshot that a user took, or a copy that a mirror has received.
// Floor 3.
package expiry

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/images"
	"trinas/replica/internal/local"
	"trinas/replica/text"
	"trinas/replica/volume"
)

const (
	// PointPrefix begins the name of a snapshot that is a restore point.
	PointPrefix = "point="
	// KeepPoints is the value of cluster.WhenFullSetting that exempts restore points.
	KeepPoints = "pause"

	// LowSpacePercent is the share of free space below which a volume is short of space. It is large
	// because the merges that follow the deletion of points free space slowly.
	LowSpacePercent = 15
	// HoldSpacePercent replaces it for holds. Each keeps little, and losing one costs a comparison of
	// the whole disk.
	HoldSpacePercent = 5
	leastSpareBytes  = 2 * volume.MaxIOBytes
	// pointsShare is the fraction of all points, the oldest, that is deleted in one round.
	pointsShare = 8

	expireEvery = 30 * time.Second
	// shortFor is how long a shortage must have lasted. A new primary knows the free space by then.
	shortFor = time.Second
	// releaseSettle is how long the space of a deletion may take to show up as free.
	releaseSettle = 30 * time.Second
	// blockedSettle replaces it for merges, once the volume has no free space at all.
	blockedSettle = 5 * time.Second
)

// release is the state of these deletions for one volume. Times are on the node's clock.
type release struct {
	running atomic.Bool
	last    atomic.Int64 // when something was last deleted for lack of space; 0: never
	seen    atomic.Int64 // when a waiting write last saw something to delete; 0: never
	waited  atomic.Int64 // when a write of this volume last waited for space; 0: never

	// Only the holder of running uses these.
	expiredAt  time.Duration
	shortSince time.Duration // 0: not short
	capacity   uint64        // used and spare bytes before the last deletion
}

// Images deletes snapshots through the volume's log.
type Images interface {
	ChangeTogether(ctx context.Context, v volume.ID, kind volume.Kind, name string, files []volume.FileRef) error
	CloseSnapshots(ctx context.Context, volumeName string, v volume.ID)
}

// Config holds what an Expirer needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Replicas *local.Table
	Images   Images
}

// Expirer deletes automatic snapshots of the volumes that this node leads.
type Expirer struct {
	Config
	releases releases
	ages     ages
}

// New returns an expirer that has deleted nothing yet.
func New(c Config) *Expirer {
	return &Expirer{Config: c, releases: releases{by: map[*local.Replica]*release{}},
		ages: ages{agesFile: agesFile{Volumes: map[volume.ID]map[string]time.Duration{}}}}
}

// DeletedRecently reports whether snapshots of a volume were recently deleted for lack of space.
func (x *Expirer) DeletedRecently(g *local.Replica) bool { return x.releases.of(g).isRecent(x.Clock()) }

// releases holds the release of each open replica.
type releases struct {
	mu sync.Mutex
	by map[*local.Replica]*release
}

func (all *releases) of(g *local.Replica) *release {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.by[g] == nil {
		all.by[g] = &release{}
	}
	return all.by[g]
}

// keepOnly forgets the replicas that have been closed.
func (all *releases) keepOnly(isOpen func(*local.Replica) bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	maps.DeleteFunc(all.by, func(g *local.Replica, _ *release) bool { return !isOpen(g) })
}

func (r *release) isRecent(now time.Duration) bool {
	last := r.last.Load()
	return last != 0 && now-time.Duration(last) < releaseSettle
}

// Step starts a round for each volume that this node leads. Call it periodically.
func (x *Expirer) Step(ctx context.Context) {
	x.releases.keepOnly(func(g *local.Replica) bool { return x.Replicas.Get(g.ID) == g })
	for _, g := range x.Replicas.List() {
		r := x.releases.of(g)
		if g.Volume == nil || !r.running.CompareAndSwap(false, true) {
			continue
		}
		now := x.Clock()
		short := g.Leads() && g.Volume.Layered() && x.shortage(g) > 0
		if r.shortSince = cmp.Or(r.shortSince, now); !short {
			r.shortSince = 0
		}
		expire := g.Leads() && g.Volume.Layered() && now-r.expiredAt >= expireEvery
		evict := short && now-r.shortSince >= shortFor && x.hasExpendable(g, g.SpareBytes())
		forWrite := !evict && g.Leads() && r.blocksWrite(now) && g.ShortfallBytes() > 0
		if !expire && !evict && !forWrite {
			r.running.Store(false)
			continue
		}
		x.Go(func() {
			defer r.running.Store(false)
			ctx, cancel := context.WithTimeout(ctx, releaseSettle)
			defer cancel()
			if g.CatchUp(ctx) != nil {
				return
			}
			if expire {
				r.expiredAt = now
				x.expireTrash(ctx, g)
			}
			if evict {
				r.shortSince = 0
				x.evict(ctx, g, x.shortage(g), g.SpareBytes())
			}
			if forWrite {
				x.evictForWrite(ctx, g)
			}
		})
	}
}

// lacking returns how many bytes a volume must free to have LowSpacePercent free.
func lacking(used, spare uint64) uint64 {
	want := max((used+spare)/100*LowSpacePercent, leastSpareBytes)
	return want - min(want, spare)
}

// shortage is lacking for a volume that this node leads. Space that was freed recently counts as
// spare, even if the file systems have not reported it yet.
func (x *Expirer) shortage(g *local.Replica) uint64 {
	used, spare := g.Volume.UsedBytes(), g.SpareBytes()
	if r := x.releases.of(g); r.isRecent(x.Clock()) && spare >= leastSpareBytes {
		spare = max(spare, r.capacity-min(r.capacity, used))
	}
	return lacking(used, spare)
}

// RefusesPoints reports whether a volume that this node leads is so short of space that it would
// delete a new restore point again.
func (x *Expirer) RefusesPoints(id volume.ID) bool {
	g := x.Replicas.Get(uint64(id))
	return g != nil && g.Volume != nil && x.evictsPoints(id) && lacking(g.Volume.UsedBytes(), g.SpareBytes()) > 0
}

func (x *Expirer) evictsPoints(id volume.ID) bool {
	return x.Cluster.Settings(id)[cluster.WhenFullSetting] != KeepPoints
}

// expendable returns the prefixes of the snapshots that may give way while a volume has that much spare.
func (x *Expirer) expendable(g *local.Replica, spare uint64) []string {
	prefixes := []string{volume.TrashPrefix}
	if x.evictsPoints(volume.ID(g.ID)) {
		prefixes = append(prefixes, PointPrefix)
	}
	if evictsHolds(g, spare) {
		prefixes = append(prefixes, volume.HoldPrefix)
	}
	return prefixes
}

func (x *Expirer) hasExpendable(g *local.Replica, spare uint64) bool {
	return slices.ContainsFunc(x.expendable(g, spare), g.Volume.HasSnapshot)
}

func evictsHolds(g *local.Replica, spare uint64) bool {
	return spare < max((g.Volume.UsedBytes()+spare)/100*HoldSpacePercent, leastSpareBytes)
}

// MayRelease reports whether a volume can expect free space. Unless its quota is the limit, that
// includes the space of other volumes in its pool, whose own primaries release it.
func (x *Expirer) MayRelease(own *local.Replica) bool {
	now, quota := x.Clock(), x.Cluster.Quota(volume.ID(own.ID))
	atQuota := quota > 0 && own.Volume.UsedBytes()+leastSpareBytes > quota
	x.releases.of(own).waited.Store(int64(max(now, 1)))
	return slices.ContainsFunc(x.Replicas.List(), func(g *local.Replica) bool {
		if g.Volume == nil || g.Pool != own.Pool || atQuota && g != own {
			return false
		}
		if x.hasExpendable(g, 0) {
			x.releases.of(g).seen.Store(int64(max(now, 1)))
			return true
		}
		seen := time.Duration(max(x.releases.of(g).seen.Load(), x.releases.of(g).last.Load()))
		return seen != 0 && now-seen < releaseSettle
	})
}

// expireTrash deletes the trash that is older than the volume keeps it.
func (x *Expirer) expireTrash(ctx context.Context, g *local.Replica) {
	if !g.Volume.HasSnapshot(volume.TrashPrefix) {
		return
	}
	keep := cmp.Or(x.TrashTime(volume.ID(g.ID)), DefaultTrashTime)
	expired := slices.DeleteFunc(snapshotsNamed(g, volume.TrashPrefix), func(s volume.SnapshotInfo) bool {
		age, _ := x.Age(volume.ID(g.ID), s.Name)
		return age < keep
	})
	for _, s := range x.deleteAll(ctx, g, expired) {
		x.Log.Info("a disk has expired from the trash", "event", "trash-expired", "volume", g.Name, "image", s.Path)
	}
}

// evict deletes the oldest trash that should free lack bytes. Without trash, it deletes the oldest
// restore points, or else holds, unless the merges of the last ones are still running.
func (x *Expirer) evict(ctx context.Context, g *local.Replica, lack, spare uint64) {
	r, now := x.releases.of(g), x.Clock()
	victims, what := snapshotsNamed(g, volume.TrashPrefix), "trash"
	for i, sum := 0, uint64(0); i < len(victims); i++ {
		if sum += victims[i].UsedBytes; sum >= lack {
			victims = victims[:i+1]
		}
	}
	if len(victims) == 0 {
		settle := releaseSettle
		if spare < leastSpareBytes {
			settle = blockedSettle
		}
		if backlog, _ := g.Volume.GCBacklog(); backlog > 0 && r.last.Load() != 0 && now-time.Duration(r.last.Load()) < settle {
			return
		}
		if x.evictsPoints(volume.ID(g.ID)) {
			victims, what = oldestPoints(snapshotsNamed(g, PointPrefix)), "restore points"
		}
		if len(victims) == 0 && evictsHolds(g, spare) {
			victims, what = oldestPoints(snapshotsNamed(g, volume.HoldPrefix)), "a mirror's holds"
		}
	}
	if lack == 0 || len(victims) == 0 {
		return
	}
	r.capacity = g.Volume.UsedBytes() + spare
	r.last.Store(int64(max(now, 1)))
	if deleted := x.deleteAll(ctx, g, victims); len(deleted) > 0 {
		x.Log.Warn("old data was deleted because the volume is short of space", "event", "space-released", "volume", g.Name, "what", what,
			"snapshots", len(deleted), "until", time.Unix(0, deleted[len(deleted)-1].Created).UTC().Format(time.RFC3339), "free", text.Bytes(spare))
	}
}

// oldestPoints returns all snapshots of the oldest points.
func oldestPoints(all []volume.SnapshotInfo) []volume.SnapshotInfo {
	end := min(len(all), len(all)/pointsShare+1)
	for end < len(all) && all[end].Name == all[end-1].Name { // one entry took them, so they are adjacent
		end++
	}
	return all[:end]
}

func snapshotsNamed(g *local.Replica, prefix string) []volume.SnapshotInfo {
	return slices.DeleteFunc(g.Volume.Snapshots(), func(s volume.SnapshotInfo) bool { return !strings.HasPrefix(s.Name, prefix) })
}

// deleteAll deletes snapshots, adjacent ones of the same name in one entry. It returns those that it
// has deleted, and leaves the rest to the next round.
func (x *Expirer) deleteAll(ctx context.Context, g *local.Replica, list []volume.SnapshotInfo) (deleted []volume.SnapshotInfo) {
	for len(list) > 0 {
		var files []volume.FileRef
		for _, s := range list {
			if s.Name != list[0].Name || len(files) == volume.MaxTogether {
				break
			}
			files = append(files, volume.FileRef{File: s.File, Gen: s.Gen})
		}
		err := x.Images.ChangeTogether(ctx, volume.ID(g.ID), volume.DeleteSnapshot, list[0].Name, files)
		if err == nil {
			deleted = append(deleted, list[:len(files)]...)
		} else if !errors.Is(err, images.ErrNoSnapshot) {
			break
		}
		list = list[len(files):]
	}
	if len(deleted) > 0 {
		x.Images.CloseSnapshots(ctx, g.Name, volume.ID(g.ID))
	}
	return deleted
}
