package expiry

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/local"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// otherWait bounds the wait for another volume.
const otherWait = 2 * time.Second

// class is a kind of snapshot that may be deleted for space.
type class struct{ prefix, what string }

// classes returns them in the order of their deletion. Holds are last, because losing one costs a comparison
// of the whole disk.
func classes() []class {
	return []class{{volume.TrashPrefix, "trash"}, {PointPrefix, "restore points"}, {volume.HoldPrefix, "a mirror's holds"}}
}

// spreadPoint matches the name of a point that has parts in several volumes.
var spreadPoint = regexp.MustCompile(`^` + PointPrefix + `.*-[0-9]+v(-|$)`)

// candidate stands for all of a volume's snapshots with one name.
type candidate struct {
	name    string
	class   int // index in classes
	created int64
}

// source is a volume that may free space.
type source struct {
	*local.Replica
	plan *volume.ReclaimPlan
	left []candidate // the plan's remaining steps
}

// sharers returns a volume and, unless its quota is the limit, the others that use the disk that limits it.
func (x *Expirer) sharers(own *local.Replica, ofQuota bool) []*local.Replica {
	list := []*local.Replica{own}
	if ofQuota {
		return list
	}
	state, node := x.Cluster.State(), own.Headroom().Node
	for g := range x.Replicas.In(own.Pool) {
		if v := state.VolumeByID(volume.ID(g.ID)); g != own && g.Volume != nil && v != nil && slices.Contains(v.Replicas, node) {
			list = append(list, g)
		}
	}
	return list
}

func (x *Expirer) evictsPoints(id volume.ID) bool {
	return x.Cluster.Settings(id)[cluster.WhenFullSetting] != KeepPoints
}

// mayEvict reports whether a volume has snapshots of a class, and allows their deletion.
func (x *Expirer) mayEvict(g *local.Replica, c class) bool {
	return (c.prefix != PointPrefix || x.evictsPoints(volume.ID(g.ID))) && g.Volume.HasSnapshot(c.prefix)
}

// keptPoints returns the points of the volumes that keep theirs. complete is false if one does not answer.
func (x *Expirer) keptPoints(ctx context.Context) (names map[string]bool, complete bool) {
	ctx, cancel := context.WithTimeout(ctx, otherWait)
	defer cancel()
	names = map[string]bool{}
	for _, v := range x.Cluster.State().Volumes {
		if x.evictsPoints(v.ID) {
			continue
		}
		points, err := x.Images.SnapshotsNamed(ctx, v.ID, PointPrefix)
		if err != nil {
			return nil, false
		}
		for _, s := range points {
			names[s.Name] = true
		}
	}
	return names, true
}

// candidates lists them in the order of their deletion. A point is lost with any of its parts, so it stays
// if one of its volumes keeps points.
func (x *Expirer) candidates(ctx context.Context, g *local.Replica, allowed []class) (list []candidate) {
	listed := map[string]bool{}
	for i, c := range allowed {
		if !x.mayEvict(g, c) {
			continue
		}
		for _, s := range g.Volume.SnapshotsNamed(c.prefix) {
			if !listed[s.Name] {
				listed[s.Name], list = true, append(list, candidate{s.Name, i, s.Created})
			}
		}
	}
	isSpread := func(c candidate) bool { return spreadPoint.MatchString(c.name) }
	if !slices.ContainsFunc(list, isSpread) {
		return list
	}
	kept, complete := x.keptPoints(ctx)
	return slices.DeleteFunc(list, func(c candidate) bool { return isSpread(c) && (kept[c.name] || !complete) })
}

// sources begins a plan for each volume that can help and answers.
func (x *Expirer) sources(ctx context.Context, own *local.Replica, short shortage) (list []*source) {
	allowed := classes()
	if short.stalled {
		allowed = allowed[:1] // only the trash needs no merges
	}
	for _, g := range x.sharers(own, short.ofQuota) {
		if !g.Volume.Layered() {
			continue
		}
		limited, cancel := context.WithTimeout(ctx, otherWait)
		err := g.CatchUp(limited)
		if cancel(); err != nil && g != own {
			continue
		}
		s := &source{Replica: g, left: x.candidates(ctx, g, allowed)}
		var names []string
		for _, c := range s.left {
			names = append(names, c.name)
		}
		s.plan = g.Volume.PlanReclaim(names)
		list = append(list, s)
	}
	return list
}

// nextSource returns the source with the first candidate in the order of deletion, or nil.
func nextSource(sources []*source) (next *source) {
	for _, s := range sources {
		if len(s.left) > 0 && (next == nil ||
			cmp.Or(cmp.Compare(s.left[0].class, next.left[0].class), cmp.Compare(s.left[0].created, next.left[0].created)) < 0) {
			next = s
		}
	}
	return next
}

// evict deletes the oldest snapshots that end the shortage of a volume that this node leads. It deletes
// nothing if pending garbage collection ends it. futile means that even all candidates would free too little.
func (x *Expirer) evict(ctx context.Context, own *local.Replica, began shortage) (futile bool) {
	sources, pending := x.sources(ctx, own, began), int64(0)
	for _, s := range sources {
		pending += int64(s.plan.Next(ctx))
	}
	if began.stalled {
		if pending < began.leastBytes { // it is not garbage collection that the writes wait for
			began.stalled = false
			return x.evict(ctx, own, began)
		}
		pending = 0
	}
	current := func() shortage { // planning takes time
		if s := x.observe(own, x.poolBytes(own.Pool)); s.ofQuota == began.ofQuota && ctx.Err() == nil {
			return s
		}
		return shortage{}
	}
	short, freed := current(), pending
	for s := nextSource(sources); s != nil && freed < short.wantedBytes; s = nextSource(sources) {
		freed, s.left = freed+int64(s.plan.Next(ctx)), s.left[1:]
	}
	if freed < short.leastBytes {
		return short.blocks && !began.stalled
	}
	if current().wantedBytes > 0 {
		for _, s := range sources {
			x.deleteForSpace(ctx, s.Replica, s.plan.Needed(), own.FreeBytesLeft())
		}
	}
	return false
}

// deleteForSpace deletes all snapshots with these names, and reports them.
func (x *Expirer) deleteForSpace(ctx context.Context, g *local.Replica, names []string, freeBytes uint64) {
	for _, c := range classes() {
		chosen := map[string]bool{}
		for _, name := range names {
			if strings.HasPrefix(name, c.prefix) {
				chosen[name] = true
			}
		}
		if len(chosen) == 0 || !x.mayEvict(g, c) {
			continue
		}
		deleted := x.deleteAll(ctx, g, slices.DeleteFunc(g.Volume.Snapshots(), func(s volume.SnapshotInfo) bool { return !chosen[s.Name] }))
		if len(deleted) == 0 {
			continue
		}
		x.releases.of(g).last.Store(int64(max(x.Clock(), 1)))
		x.noteDeleted(volume.ID(g.ID), deleted)
		x.Log.Warn("old data was deleted because the volume is short of space", "event", "space-released", "volume", g.Name, "what", c.what,
			"snapshots", len(deleted), "until", time.Unix(0, deleted[len(deleted)-1].Created).UTC().Format(time.RFC3339), "free", text.Bytes(freeBytes))
	}
}
