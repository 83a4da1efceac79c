package mirror

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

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
	name      string // of its snapshots
	disks     []volume.NamedSnapshot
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

// points lists the holds or the copies of one guest, or of all if guest is "", the oldest first.
func (p pair) points(ctx context.Context, kind, guest string) (points []point, err error) {
	prefix := p.snapshotName(kind, "")
	if guest != "" {
		prefix += guest + "-"
	}
	snapshots, err := p.Node.SnapshotsNamed(ctx, p.ID, prefix)
	index := map[string]int{}
	for _, s := range snapshots {
		if _, known := index[s.Name]; !known {
			next, ok := parsePointID(strings.TrimPrefix(s.Name, p.snapshotName(kind, "")))
			if next.name = s.Name; !ok {
				continue
			}
			index[s.Name], points = len(points), append(points, next)
		}
		points[index[s.Name]].disks = append(points[index[s.Name]].disks, s)
	}
	return points, err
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
func (p point) disk(path string) *volume.NamedSnapshot {
	if at := slices.IndexFunc(p.disks, func(s volume.NamedSnapshot) bool { return string(s.Path) == path }); at >= 0 {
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
func (p pair) findDisk(ctx context.Context, ref diskRef, kinds ...string) (volume.NamedSnapshot, error) {
	for _, kind := range kinds {
		name := p.snapshotName(kind, ref.Point)
		snapshots, err := p.Node.SnapshotsNamed(ctx, p.ID, name)
		if err != nil {
			return volume.NamedSnapshot{}, err
		}
		if d := (point{disks: snapshots}).disk(ref.Path); d != nil && d.Name == name {
			return *d, nil
		}
	}
	return volume.NamedSnapshot{}, errPointGone
}

func (p pair) deletePoints(ctx context.Context, points []point) error {
	for _, each := range points {
		var files []volume.FileRef
		for _, d := range each.disks {
			files = append(files, volume.FileRef{File: d.File, Gen: d.Gen})
		}
		for together := range slices.Chunk(files, volume.MaxTogether) {
			if err := p.DeleteSnapshots(ctx, each.name, together); err != nil {
				return err
			}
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
