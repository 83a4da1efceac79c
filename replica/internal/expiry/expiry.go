// Package expiry deletes the snapshots that trinas took automatically. A volume's primary deletes the
// trash when it expires. It also finds the space that its guests need or are about to need (demand.go),
// deletes the trash, restore points and mirror holds that free it (evict.go), and records them for health
// (report.go). A write that lacks space waits for that (group/space.go).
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

	"trinas/replica/internal/catalog"
	"trinas/replica/internal/env"
	"trinas/replica/internal/images"
	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

const (
	// PointPrefix begins the name of a snapshot that is a restore point.
	PointPrefix = "point="
	// KeepPoints is the value of cluster.WhenFullSetting that exempts restore points.
	KeepPoints = "pause"

	// LowSpacePercent is the share of free space below which health warns. Agents up to release 0.6.0 delete
	// the trash and restore points below it.
	LowSpacePercent = 15
	// HoldSpacePercent is the share below which those agents delete holds.
	HoldSpacePercent = 5

	expireEvery = 30 * time.Second
	roundLimit  = 5 * time.Minute
	// evictEvery is the least pause between two plans for a volume. After a slow plan, the pause is
	// evictPauseFactor times its duration, up to capacityMemory.
	evictEvery       = time.Second
	evictPauseFactor = 4
	// futileFor is how long writes fail at once after a plan that could not help them. It is short, because
	// the admin's next step may be to remove a disk, which adds to the trash.
	futileFor = 2 * time.Second
	// releaseSettle is how long the space of a deletion may take to show up as free.
	releaseSettle = 30 * time.Second
)

// release is the state of these deletions for one volume. Times are on the node's clock.
type release struct {
	running atomic.Bool
	last    atomic.Int64 // when something was last deleted for lack of space; 0: never
	seen    atomic.Int64 // when a waiting write or a follower last saw something to delete; 0: never
	futile  atomic.Int64 // when the last plan ended, if it could not help a waiting write; otherwise 0

	// Only the holder of running uses these.
	expiredAt  time.Duration
	evictAfter time.Duration

	mu     sync.Mutex
	demand demand
}

// Images lists the snapshots of any volume, and deletes them through the volume's log.
type Images interface {
	ChangeTogether(ctx context.Context, v volume.ID, kind volume.Kind, name string, files []volume.FileRef) error
	SnapshotsNamed(ctx context.Context, id volume.ID, prefix string) ([]volume.NamedSnapshot, error)
	CloseSnapshots(ctx context.Context, volumeName string, v volume.ID)
}

// Config holds what an Expirer needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Replicas *local.Table
	Images   Images

	ChangeSetting func(ctx context.Context, volume, key, value string) error
}

// Expirer deletes automatic snapshots of the volumes that this node leads.
type Expirer struct {
	Config
	releases   releases
	ages       ages
	unreported unreported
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
	return within(time.Duration(r.last.Load()), now, releaseSettle)
}

// Step starts a round for each volume that this node leads. Call it periodically.
func (x *Expirer) Step(ctx context.Context) {
	x.releases.keepOnly(func(g *local.Replica) bool { return x.Replicas.Get(g.ID) == g })
	poolBytes := map[*pool.Pool]int64{}
	for _, g := range x.Replicas.List() {
		if g.Volume == nil {
			continue
		}
		if _, known := poolBytes[g.Pool]; !known {
			poolBytes[g.Pool] = x.poolBytes(g.Pool)
		}
		r, short, now := x.releases.of(g), x.observe(g, poolBytes[g.Pool]), x.Clock()
		if !g.Leads() {
			x.noteEvictable(g) // it may take over between the last deletion and the return of that space
			continue
		}
		if !r.running.CompareAndSwap(false, true) {
			continue
		}
		expire := g.Volume.Layered() && now-r.expiredAt >= expireEvery
		evict := short.wantedBytes > 0 && now >= r.evictAfter
		if !expire && !evict {
			r.running.Store(false)
			continue
		}
		x.Go(func() {
			defer r.running.Store(false)
			ctx, cancel := context.WithTimeout(ctx, roundLimit)
			defer cancel()
			if g.CatchUp(ctx) != nil {
				return
			}
			if expire {
				r.expiredAt = now
				x.expireTrash(ctx, g)
			}
			if evict {
				futile := x.evict(ctx, g, short)
				r.notePlan(now, x.Clock(), futile)
			}
		})
	}
}

func (r *release) notePlan(began, ended time.Duration, futile bool) {
	r.evictAfter = ended + min(max(evictEvery, evictPauseFactor*(ended-began)), capacityMemory)
	if futile {
		r.futile.Store(int64(ended))
	} else {
		r.futile.Store(0)
	}
}

// poolBytes returns the space that this node's replicas use in a pool.
func (x *Expirer) poolBytes(p *pool.Pool) (sum int64) {
	for g := range x.Replicas.In(p) {
		if g.Volume != nil {
			sum += int64(g.Volume.UsedBytes())
		}
	}
	return sum
}

// observe samples a volume's space, and returns its shortage. Only its primary finds one.
func (x *Expirer) observe(g *local.Replica, poolBytes int64) shortage {
	r, leads := x.releases.of(g), g.Leads()
	s := sample{usedBytes: int64(g.Volume.UsedBytes()), quotaBytes: int64(x.Cluster.Quota(volume.ID(g.ID))), poolBytes: poolBytes, headroom: g.Headroom()}
	r.mu.Lock()
	defer r.mu.Unlock()
	if s.at = x.Clock(); leads {
		r.demand.add(s)
	} else {
		r.demand = demand{}
	}
	return r.demand.shortage()
}

// RefusesPoints reports whether a volume that this node leads is so full that a new restore point would
// push out older ones.
func (x *Expirer) RefusesPoints(id volume.ID) bool {
	g := x.Replicas.Get(uint64(id))
	return g != nil && g.Volume != nil && x.evictsPoints(id) && g.SpareBytes() < leastSpareBytes
}

// MayRelease notes that a write lacks space, and reports whether a deletion may free some for it.
func (x *Expirer) MayRelease(own *local.Replica) bool {
	r, now, quota := x.releases.of(own), max(x.Clock(), 1), x.Cluster.Quota(volume.ID(own.ID))
	r.mu.Lock()
	r.demand.waitedAt = now
	r.mu.Unlock()
	if within(time.Duration(r.futile.Load()), now, futileFor) {
		return false
	}
	atQuota := quota > 0 && own.Volume.UsedBytes()+leastSpareBytes > quota
	return slices.ContainsFunc(x.sharers(own, atQuota), func(g *local.Replica) bool {
		x.noteEvictable(g)
		its := x.releases.of(g)
		return its.isRecent(now) || within(time.Duration(its.seen.Load()), now, releaseSettle)
	})
}

// noteEvictable records the time if a volume has snapshots that may be deleted for space.
func (x *Expirer) noteEvictable(g *local.Replica) {
	if slices.ContainsFunc(classes(), func(c class) bool { return x.mayEvict(g, c) }) {
		x.releases.of(g).seen.Store(int64(max(x.Clock(), 1)))
	}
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
