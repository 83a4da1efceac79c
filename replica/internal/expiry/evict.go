package expiry

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"
	"sync"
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

// source is a volume that shares a limit.
type source struct {
	*local.Replica
	available bool // it has a primary, so it can free space
	// primary is set if this replica is behind, as on a node that has run out of space.
	primary *primaryView

	plan *volume.ReclaimPlan
	left []candidate // the plan's remaining steps
}

// primaryView is what a replica that is behind needs to know of the volume's present state.
type primaryView struct {
	names      map[string]bool // of its snapshots
	usedBytes  int64
	collecting bool // it is freeing space, and how much is unknown here
}

// neededBytes returns the space that the replica takes once it is up to date.
func (s *source) neededBytes() int64 {
	if s.primary == nil {
		return int64(s.Volume.UsedBytes())
	}
	return s.primary.usedBytes
}

// currentSources lets the replicas catch up, and asks the primaries of those that cannot.
func (x *Expirer) currentSources(ctx context.Context, volumes []*local.Replica) (sources []*source) {
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, g := range volumes {
		s := &source{Replica: g}
		sources = append(sources, s)
		asking.Go(func() {
			limited, cancel := context.WithTimeout(ctx, otherWait)
			defer cancel()
			if s.available = g.CatchUp(limited) == nil; !s.available {
				s.primary = x.askPrimary(ctx, volume.ID(g.ID))
				s.available = s.primary != nil
			}
		})
	}
	return sources
}

// askPrimary returns nil if none answers.
func (x *Expirer) askPrimary(ctx context.Context, id volume.ID) *primaryView {
	ctx, cancel := context.WithTimeout(ctx, 2*otherWait)
	defer cancel()
	snapshots, err := x.Images.SnapshotsNamed(ctx, id, "") // first, so that the report includes their deletions
	if err != nil {
		return nil
	}
	names := map[string]bool{}
	for _, s := range snapshots {
		names[s.Name] = true
	}
	for _, r := range x.Peers.Gather(ctx) {
		for _, v := range r.Leads {
			if v.ID == id {
				return &primaryView{names, int64(v.UsedBytes), v.Merges != nil && v.Merges.Waiting == ""}
			}
		}
	}
	return nil
}

func (x *Expirer) evictsPoints(id volume.ID) bool {
	return x.Cluster.Settings(id)[cluster.WhenFullSetting] != KeepPoints
}

// mayEvict reports whether a volume has snapshots of a class, and allows their deletion.
func (x *Expirer) mayEvict(g *local.Replica, c class) bool {
	return (c.prefix != PointPrefix || x.evictsPoints(volume.ID(g.ID))) && g.Volume.HasSnapshot(c.prefix)
}

func (x *Expirer) hasOldData(g *local.Replica) bool {
	return slices.ContainsFunc(classes(), func(c class) bool { return x.mayEvict(g, c) })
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

// beginPlan returns the bytes that pending garbage collection frees in a source.
func (x *Expirer) beginPlan(ctx context.Context, s *source, allowed []class) (pendingBytes int64) {
	var gone, names []string
	s.left = nil
	for _, c := range x.candidates(ctx, s.Replica, allowed) {
		if s.primary != nil && !s.primary.names[c.name] {
			gone = append(gone, c.name)
		} else {
			names, s.left = append(names, c.name), append(s.left, c)
		}
	}
	s.plan = s.Volume.PlanReclaim(append(gone, names...))
	if pendingBytes = int64(s.plan.Next(ctx)); s.primary == nil {
		return pendingBytes
	}
	for range gone {
		s.plan.Next(ctx)
	}
	return 0 // the primary has freed all of that already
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

// outcome is the result of a plan.
type outcome int

const (
	undecided  outcome = iota // nothing is deleted for now
	spaceComes                // deletions or garbage collection end the shortage
	futile                    // even all candidates would make no space for a write
)

// evict deletes the oldest snapshots that end a limit's shortage, unless pending garbage collection does that. Several
// nodes may do so at once. They choose in the same order, and so the same snapshots.
func (x *Expirer) evict(ctx context.Context, l *limit, all []*source) outcome {
	current := func() shortage { // planning takes time
		var needed int64
		for _, s := range all {
			needed += s.neededBytes()
		}
		return l.shortage(needed)
	}
	sources := slices.DeleteFunc(slices.Clone(all), func(s *source) bool { return !s.available })
	if len(sources) == 0 || slices.ContainsFunc(sources, func(s *source) bool { return s.primary != nil && s.primary.collecting }) {
		return undecided
	}
	var freed int64
	for _, s := range sources {
		freed += x.beginPlan(ctx, s, classes())
	}
	short := current()
	awaitsMerges := short.isStalled && freed >= short.leastBytes
	if awaitsMerges {
		freed = 0
		for _, s := range sources {
			x.beginPlan(ctx, s, classes()[:1]) // only the trash needs no merges
		}
	}
	for s := nextSource(sources); s != nil && freed < short.wantedBytes; s = nextSource(sources) {
		freed, s.left = freed+int64(s.plan.Next(ctx)), s.left[1:]
		short = current()
	}
	// A resync takes its space gradually. So all that it may yet need has to be within reach, or it would only cost the old data.
	chosen, least := make([][]string, len(sources)), short.leastBytes
	for i, s := range sources {
		missing, _ := s.Volume.Missing()
		chosen[i], least = s.plan.Needed(), least+int64(missing)
	}
	for s := nextSource(sources); s != nil && freed < least; s = nextSource(sources) {
		freed, s.left = freed+int64(s.plan.Next(ctx)), s.left[1:]
	}
	switch {
	case ctx.Err() != nil || current().wantedBytes == 0:
	case freed >= least:
		for i, s := range sources {
			x.deleteForSpace(ctx, s.Replica, chosen[i], uint64(max(0, short.spareBytes)))
		}
		return spaceComes
	case short.spareBytes < leastSpareBytes && !awaitsMerges:
		return futile
	}
	return undecided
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
		x.noteDeleted(volume.ID(g.ID), deleted)
		x.Log.Warn("old data was deleted because its quota or this node's pool is short of space", "event", "space-released", "volume", g.Name, "what", c.what,
			"snapshots", len(deleted), "until", time.Unix(0, deleted[len(deleted)-1].Created).UTC().Format(time.RFC3339), "free", text.Bytes(freeBytes))
	}
}
