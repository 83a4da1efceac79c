// Package expiry deletes the snapshots that trinas took automatically. A volume's primary deletes the
// trash when it expires. The owner of a pool or a quota (limit.go) finds a lasting shortage (gauge.go),
// deletes the trash, restore points and mirror holds that end it (evict.go), and records them for health
// (report.go). A write that lacks space waits for that (waits.go).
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

	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/diskspace"
	"trinas/replica/internal/env"
	"trinas/replica/internal/images"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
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
)

// volumeState is what an Expirer keeps for each open replica.
type volumeState struct {
	quota, olderNodes limit

	expiring  atomic.Bool
	expiredAt time.Duration // on the node's clock; only Step uses it

	mu      sync.Mutex // guards the values of answers
	answers table[uint64, answer]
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
	Space    *diskspace.Monitor
	Peers    *peers.Table
	Net      group.Network

	ChangeSetting func(ctx context.Context, volume, key, value string) error
}

// Expirer deletes automatic snapshots.
type Expirer struct {
	Config
	pools      table[*pool.Pool, limit]
	volumes    table[*local.Replica, volumeState]
	ages       ages
	unreported unreported
}

// New returns an expirer that has deleted nothing yet.
func New(c Config) *Expirer {
	return &Expirer{Config: c, ages: ages{agesFile: agesFile{Volumes: map[volume.ID]map[string]time.Duration{}}}}
}

// table creates a value for each key at its first use.
type table[K comparable, V any] struct {
	mu sync.Mutex
	by map[K]*V
}

func (t *table[K, V]) of(key K) *V {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.by == nil {
		t.by = map[K]*V{}
	}
	if t.by[key] == nil {
		t.by[key] = new(V)
	}
	return t.by[key]
}

func (t *table[K, V]) keepOnly(keep func(K) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.by, func(key K, _ *V) bool { return !keep(key) })
}

// Step samples all limits, and starts the deletions that are due. Call it periodically.
func (x *Expirer) Step(ctx context.Context) {
	byPool := map[*pool.Pool][]*local.Replica{}
	var pools []*pool.Pool // in a fixed order
	for _, g := range x.Replicas.List() {
		if g.Volume == nil {
			continue
		}
		if byPool[g.Pool] == nil {
			pools = append(pools, g.Pool)
		}
		byPool[g.Pool] = append(byPool[g.Pool], g)
		x.startExpiry(ctx, g)
		x.watchQuota(ctx, g)
		x.watchOlderNodes(ctx, g)
	}
	for _, p := range pools {
		x.watchPool(ctx, p, x.usageOf(byPool[p]...))
	}
	x.volumes.keepOnly(func(g *local.Replica) bool { return x.Replicas.Get(g.ID) == g })
	x.pools.keepOnly(func(p *pool.Pool) bool { return byPool[p] != nil })
}

func (x *Expirer) startExpiry(ctx context.Context, g *local.Replica) {
	v, now := x.volumes.of(g), x.Clock()
	if !g.Leads() || !g.Volume.Layered() || now-v.expiredAt < expireEvery || !v.expiring.CompareAndSwap(false, true) {
		return
	}
	v.expiredAt = now
	x.Go(func() {
		defer v.expiring.Store(false)
		ctx, cancel := context.WithTimeout(ctx, roundLimit)
		defer cancel()
		if g.CatchUp(ctx) == nil {
			x.expireTrash(ctx, g)
		}
	})
}

// RefusesPoints reports whether a volume that this node leads is so full that a new restore point would
// push out older ones.
func (x *Expirer) RefusesPoints(id volume.ID) bool {
	g := x.Replicas.Get(uint64(id))
	return g != nil && g.Volume != nil && x.evictsPoints(id) && g.SpareBytes() < leastSpareBytes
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
