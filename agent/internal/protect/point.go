package protect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// pointName matches the ID of a point, which is the name of its snapshots: the guest, the time, a random
// part, the tag of the number's holder, the number of volumes if it takes several entries, and its kind.
var pointName = regexp.MustCompile(`^` + replica.PointPrefix + `([0-9]+)-[0-9T]+Z-[0-9a-f]{8}([0-9a-f]*)(?:-([1-9][0-9]?)v)?(` +
	replica.UndoSuffix + `|` + replica.ManualSuffix + `)?$`)

const (
	// undoTime is how long an undo point is kept, and manualTime one that an admin has asked for.
	undoTime   = 3 * day
	manualTime = 7 * day
	// maxDepth is the number of layers from which a disk gets no scheduled point. The rest is left for
	// restores and for Proxmox's snapshots.
	maxDepth = volume.MaxLayers - 8

	// takeLimit bounds the taking of one point. Snapshots that are no whole point after remainsTime never
	// become one.
	takeLimit   = time.Minute
	remainsTime = 5 * takeLimit

	// A point of several volumes fails if it meets another one, such as a mirror's. That takes milliseconds.
	takeTries  = 3
	takeRepeat = 300 * time.Millisecond
)

func randomName() string { return fmt.Sprintf("%08x", rand.Uint32()) }

// point is the snapshots of all of a guest's protected disks at one moment.
type point struct {
	control.Point
	guest, tag  string
	volumes     []string     // Point.Volumes as a list
	parts       int          // the number of volumes that it was taken in
	isComposite bool         // it takes several entries, so it exists only once its record does
	home        store.Volume // has its record
	disks       []store.Snapshot
}

// parsePoint returns a point without its snapshots.
func parsePoint(id string) (p point, ok bool) {
	m := pointName.FindStringSubmatch(id)
	if m == nil {
		return p, false
	}
	parts, _ := strconv.Atoi(m[3])
	return point{ID: id, Undo: m[4] == replica.UndoSuffix, Manual: m[4] == replica.ManualSuffix,
		guest: m[1], tag: m[2], parts: max(parts, 1), isComposite: parts > 0}, true
}

func (p *point) add(s store.Snapshot) {
	p.disks, p.Disks, p.DataBytes, p.WrittenBytes = append(p.disks, s), p.Disks+1, p.DataBytes+s.UsedBytes, p.WrittenBytes+s.WrittenBytes
	if !slices.Contains(p.volumes, s.In.Name) {
		p.volumes = append(p.volumes, s.In.Name)
		p.Volumes = strings.Join(p.volumes, ",")
	}
}

// lifetime returns how long a point is kept, or 0 if its schedule decides.
func (p point) lifetime() time.Duration {
	switch {
	case p.Undo:
		return undoTime
	case p.Manual:
		return manualTime
	}
	return 0
}

// disk returns the point's snapshot of a file, or nil.
func (p point) disk(file fileKey) *store.Snapshot {
	if at := slices.IndexFunc(p.disks, func(s store.Snapshot) bool { return keyOf(s) == file }); at >= 0 {
		return &p.disks[at]
	}
	return nil
}

func (p point) hasDiskOf(g Guest) bool {
	return slices.ContainsFunc(g.protected(), func(d Disk) bool { return p.disk(d.key()) != nil })
}

// isIn reports whether the point has a disk in the volume with that name. "" stands for any volume.
func (p point) isIn(name string) bool { return name == "" || slices.Contains(p.volumes, name) }

// takePoint takes a point whose home is this volume, which has a disk of it. kind is "" or a suffix of its ID.
func (v guestVolume) takePoint(ctx context.Context, g Guest, tag, kind string) (p point, err error) {
	ctx, cancel := context.WithTimeout(ctx, takeLimit)
	defer cancel()
	for try := 1; ; try++ {
		p, err = v.tryPoint(ctx, g, tag, kind)
		if g.standalone && errors.Is(err, replica.ErrNoSnapshot) && try < takeTries {
			if g.Disks = v.withoutRemoved(ctx, g.protected()); len(g.Disks) > 0 {
				continue
			}
		}
		if !errors.Is(err, replica.ErrNoCommonMoment) || try == takeTries {
			return p, err
		}
		if timing.Sleep(ctx, takeRepeat) != nil {
			return p, err
		}
	}
}

// tryPoint ends with the step that makes the point exist. That is its entry, if it needs only one. Otherwise it
// is the record, because only then are the snapshots known to be complete, and to show one moment.
func (v guestVolume) tryPoint(ctx context.Context, g Guest, tag, kind string) (p point, err error) {
	parts := g.Parts(pathOf)
	id := replica.PointPrefix + g.ID + "-" + v.node.WallClock().UTC().Format("20060102T150405Z") + "-" + randomName() + tag
	inBatches := g.standalone && len(g.protected()) > volume.MaxTogether
	if len(parts) > 1 || inBatches {
		id += fmt.Sprintf("-%dv", len(parts))
	}
	p, _ = parsePoint(id + kind)
	p.home, p.Time = v.Volume, v.node.WallClock().UTC()
	steps := []func() error{
		func() error { return v.writeRecord(ctx, recordOf(p.ID), g.pointRecordIn(v.ID)) },
		func() error { return v.node.SnapshotAcross(ctx, p.ID, parts) },
	}
	if inBatches {
		steps[1] = func() (err error) {
			g.Disks, err = v.snapshotInBatches(ctx, p.ID, g.protected())
			return err
		}
	}
	if p.isComposite {
		slices.Reverse(steps)
	}
	for _, step := range steps {
		if err := step(); err != nil {
			return p, err // a later round removes what is left
		}
	}
	for _, d := range g.protected() {
		p.add(store.Snapshot{In: v.volumeOf(d), File: d.File, Gen: d.Gen, Name: p.ID})
	}
	return p, nil
}

// checkCapacity refuses a point in a full volume, or one that would take the last layers.
func (s *Service) checkCapacity(ctx context.Context, g Guest) error {
	for _, part := range g.Parts(pathOf) {
		v, _ := s.client.ByID(part.Volume)
		if refuses, err := refusesPoints(ctx, v); err != nil || refuses {
			return cmp.Or(err, fmt.Errorf("volume %s is full: see trinas df %[1]s", v.Name))
		}
		for _, f := range part.Files {
			if s.node.Depth(v.ID, f.File) >= maxDepth {
				return fmt.Errorf("%s has too many snapshots, or deleted ones that are still being merged", f.Path)
			}
		}
	}
	return nil
}

// refusesPoints is replica.Node.RefusesPoints on any node.
func refusesPoints(ctx context.Context, v store.Volume) (bool, error) {
	if v.Leads() || v.Node.Settings(v.ID)[cluster.WhenFullSetting] == replica.KeepPoints {
		return v.Node.RefusesPoints(v.ID), nil
	}
	var space volume.Space
	err := v.Briefly(ctx, func(ctx context.Context) (err error) {
		space, err = v.Space(ctx)
		return err
	})
	return space.FreeBytes < 2*volume.MaxIOBytes, err
}

// deletePoints deletes points. Each ends with its first snapshot that is deleted.
func deletePoints(ctx context.Context, points []point) error {
	for _, p := range points {
		if err := store.DeleteSnapshots(ctx, p.disks...); err != nil {
			return err
		}
		for _, d := range p.disks {
			if kept := keptPath(d.File, p.ID); string(d.Path) == kept {
				if err := removeKept(ctx, d.In, kept); err != nil {
					return err
				}
			}
		}
		if err := p.home.Remove(ctx, recordOf(p.ID)); err != nil {
			return err
		}
	}
	return nil
}

// DeletePoints implements control.Protector.
func (s *Service) DeletePoints(ctx context.Context, name, guest, id string) (done control.Deleted, err error) {
	if err := CheckGuest(guest, false); err != nil {
		return done, err
	}
	h, err := s.historyOf(ctx, name)
	if err != nil {
		return done, err
	}
	points := slices.DeleteFunc(h.points[guest], func(p point) bool { return id != "" && p.ID != id || !p.isIn(name) })
	if len(points) == 0 {
		return done, fmt.Errorf("guest %s has %w: see trinas points %[1]s", guest, errNoPoint)
	}
	if err := deletePoints(ctx, points); err != nil {
		return done, err
	}
	var homes []string
	for _, p := range points {
		homes = append(homes, p.home.Name)
	}
	for _, home := range slices.Compact(homes) {
		s.log.Info("restore points were deleted", "event", "snapshot-deleted", "volume", home, "guest", guest, "snapshot", cmp.Or(id, "all points"))
	}
	return control.Deleted{Points: len(points)}, nil
}

var errNoPoint = errors.New("no such restore point")
