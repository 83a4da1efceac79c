package mirror

import (
	"cmp"
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// A point is the state of all of a guest's disks at one moment. The source has it as a hold, and the
// mirror as a copy. The mirror chooses its ID, so the time in it is never the source's.
var pointID = regexp.MustCompile(`^([1-9][0-9]{0,8})-([0-9]{8}T[0-9]{6}Z)-[0-9a-f]{8}$`)

const idTime = "20060102T150405Z"

func newPointID(guest string, now time.Time) string {
	return guest + "-" + now.UTC().Format(idTime) + "-" + randomName()
}

// point is a hold or a copy.
type point struct {
	id, guest string
	time      time.Time
	name      string           // of its snapshots
	disks     []store.Snapshot // those in the pair's volume first
	unknown   error            // of another volume, which may have further disks
}

// parsePointID returns a point without snapshots.
func parsePointID(id string) (p point, ok bool) {
	m := pointID.FindStringSubmatch(id)
	if m == nil {
		return p, false
	}
	t, err := time.Parse(idTime, m[2])
	return point{id: id, guest: m[1], time: t}, err == nil
}

// snapshotName returns the name of a point's snapshots. kind is volume.HoldPrefix or volume.CopyPrefix.
func (p pair) snapshotName(kind, id string) string { return kind + p.id + "-" + id }

// points lists the holds or the copies of one guest, or of all if guest is "", the oldest first. A copy
// exists only while it has a snapshot in the pair's volume, which is taken last and deleted first.
func (p pair) points(ctx context.Context, kind, guest string) ([]point, error) {
	points, err := p.pointsAndRemains(ctx, kind, guest)
	return slices.DeleteFunc(points, func(each point) bool { return kind == volume.CopyPrefix && p.isRemainder(each) }), err
}

func (p pair) isRemainder(c point) bool { return c.disks[0].In.ID != p.ID }

func (p pair) pointsAndRemains(ctx context.Context, kind, guest string) (points []point, err error) {
	prefix := p.snapshotName(kind, "")
	if guest != "" {
		prefix += guest + "-"
	}
	snapshots, err := p.Snapshots(ctx, prefix)
	if err != nil {
		return nil, err
	}
	unknown := p.inOthers(ctx, func(ctx context.Context, other pair) error {
		more, err := other.Snapshots(ctx, prefix)
		snapshots = append(snapshots, more...)
		return err
	})
	index := map[string]int{}
	for _, s := range snapshots {
		if _, known := index[s.Name]; !known {
			next, ok := parsePointID(strings.TrimPrefix(s.Name, p.snapshotName(kind, "")))
			if next.name, next.unknown = s.Name, unknown; !ok {
				continue
			}
			index[s.Name], points = len(points), append(points, next)
		}
		points[index[s.Name]].disks = append(points[index[s.Name]].disks, s)
	}
	return points, nil
}

func newest(points []point) (p point) {
	if len(points) > 0 {
		p = points[len(points)-1]
	}
	return p
}

func hasPoint(points []point, id string) bool {
	return slices.ContainsFunc(points, func(p point) bool { return p.id == id })
}

func idsOf(points []point) (ids []string) {
	for _, p := range points {
		ids = append(ids, p.id)
	}
	return ids
}

// disk returns the snapshot of the disk that had this path at the source, or nil.
func (p point) disk(path string) *store.Snapshot {
	if at := slices.IndexFunc(p.disks, func(s store.Snapshot) bool { return string(s.Path) == path }); at >= 0 {
		return &p.disks[at]
	}
	return nil
}

func (p point) dataBytes() (used, written uint64) {
	for _, d := range p.disks {
		used, written = used+d.UsedBytes, written+d.WrittenBytes
	}
	return used, written
}

// findDisk returns a disk of a hold or a copy, whichever of the kinds this cluster has. Its error is
// errPointGone if there is none.
func (p pair) findDisk(ctx context.Context, ref diskRef, kinds ...string) (found store.Snapshot, err error) {
	search := func(ctx context.Context, in pair) error {
		for _, kind := range kinds {
			if found.Name != "" {
				break
			}
			name := p.snapshotName(kind, ref.Point)
			snapshots, err := in.Snapshots(ctx, name)
			if err != nil {
				return err
			}
			if d := (point{disks: snapshots}).disk(ref.Path); d != nil && d.Name == name {
				found = *d
			}
		}
		return nil
	}
	if err = search(ctx, p); err == nil && found.Name == "" {
		err = p.inOthers(ctx, search)
	}
	if found.Name != "" {
		return found, nil
	}
	return found, cmp.Or(err, errPointGone)
}

func deletePoints(ctx context.Context, points []point) error {
	for _, each := range points {
		if err := store.DeleteSnapshots(ctx, each.disks...); err != nil {
			return err
		}
	}
	return nil
}

const (
	// maxUnmerged is how many of a disk's layers may wait for merges. With 40 restore points or
	// copies, a hold and its successor, a disk then lies in at most 48 layers.
	maxUnmerged = 6
	// maxLayers leaves some layers for restores.
	maxLayers = volume.MaxLayers - 4
)

// checkLayers refuses to add another point above this one while merges lag behind, unless it is the
// final one of a handover.
func (p point) checkLayers(final bool) error {
	for _, d := range p.disks {
		switch {
		case d.Unmerged >= maxUnmerged && !final:
			return fmt.Errorf("merges of %s lag behind, so copies are made less often: use a faster disk, or a longer interval", d.Path)
		case d.Layers >= maxLayers:
			return fmt.Errorf("%s lies in %d layers: delete snapshots, restore points or older copies of it", d.Path, d.Layers)
		}
	}
	return nil
}
