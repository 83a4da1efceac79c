package protect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/volume"
)

// pointName matches the ID of a point, which is the name of its snapshots: the guest, the time, a
// random part, the tag of the number's holder, and a mark for an undo point.
var pointName = regexp.MustCompile(`^` + replica.PointPrefix + `([0-9]+)-[0-9T]+Z-[0-9a-f]{8}([0-9a-f]*)(` + replica.UndoSuffix + `)?$`)

const (
	// undoTime is how long an undo point is kept.
	undoTime = 3 * day
	// maxDepth is the number of layers from which a disk gets no scheduled point. The rest is left for
	// restores and for Proxmox's snapshots.
	maxDepth = volume.MaxLayers - 8
)

func randomName() string { return fmt.Sprintf("%08x", rand.Uint32()) }

// point is one entry of the log that took a snapshot of all of a guest's disks.
type point struct {
	control.Point
	tag   string
	disks []replica.Snapshot
}

func (p point) hasDiskOf(g Guest) bool {
	return slices.ContainsFunc(g.attached(), func(d Disk) bool {
		return slices.ContainsFunc(p.disks, func(s replica.Snapshot) bool { return s.File == d.File })
	})
}

// history holds a volume's automatic snapshots, each list the oldest first.
type history struct {
	points map[string][]point // by guest
	trash  []replica.Snapshot
	order  map[string]int // by name: grows with the position in the volume's log
}

func (v guestVolume) history(ctx context.Context) (history, error) {
	h := history{points: map[string][]point{}, order: map[string]int{}}
	all, err := v.node.Snapshots(ctx, v.Name, "", false)
	for i, s := range all {
		if h.order[s.Name] = i; strings.HasPrefix(s.Name, volume.TrashPrefix) {
			h.trash = append(h.trash, s)
		}
		m := pointName.FindStringSubmatch(s.Name)
		if m == nil {
			continue
		}
		points := h.points[m[1]]
		if len(points) == 0 || points[len(points)-1].ID != s.Name {
			points = append(points, point{Point: control.Point{ID: s.Name, Time: s.Created, Undo: m[3] != ""}, tag: m[2]})
		}
		p := &points[len(points)-1]
		p.disks, p.Disks, p.DataBytes, p.WrittenBytes = append(p.disks, s), p.Disks+1, p.DataBytes+s.UsedBytes, p.WrittenBytes+s.WrittenBytes
		h.points[m[1]] = points
	}
	return h, err
}

// trashed returns a file's snapshot in the trash, or nil.
func (h history) trashed(file volume.FileID) *replica.Snapshot {
	if at := slices.IndexFunc(h.trash, func(s replica.Snapshot) bool { return s.File == file }); at >= 0 {
		return &h.trash[at]
	}
	return nil
}

// takePoint writes the record first. The point exists once the snapshots do.
func (v guestVolume) takePoint(ctx context.Context, g Guest, tag string, undo bool) (id string, err error) {
	id = replica.PointPrefix + g.ID + "-" + v.node.WallClock().UTC().Format("20060102T150405Z") + "-" + randomName() + tag
	if undo {
		id += replica.UndoSuffix
	}
	g.Disks = g.attached()
	op := volume.Op{Kind: volume.Snapshot, Name: id}
	for _, d := range g.Disks {
		op.Files = append(op.Files, d.Ref())
	}
	if err := v.writeRecord(ctx, id, g); err != nil {
		return "", err
	}
	if res, err := v.Do(ctx, op); err != nil {
		if res.Err != volume.OK { // otherwise the snapshots may exist
			_ = v.removeRecord(ctx, id) // or pruneRecords does
		}
		return "", err
	}
	return id, nil
}

// deleteSnapshots deletes snapshots of one name.
func (v guestVolume) deleteSnapshots(ctx context.Context, list ...replica.Snapshot) error {
	var files []volume.FileRef
	for _, s := range list {
		files = append(files, volume.FileRef{File: s.File, Gen: s.Gen})
	}
	return v.DeleteSnapshots(ctx, list[0].Name, files)
}

func (v guestVolume) deletePoints(ctx context.Context, points []point) error {
	for _, p := range points {
		if err := v.deleteSnapshots(ctx, p.disks...); err != nil {
			return err
		}
		if err := v.removeRecord(ctx, p.ID); err != nil {
			return err
		}
	}
	return nil
}

// expiredPoints returns a holder's points that are no longer kept. ended means that it will get no more,
// and needs none. age is replica.Node.SnapshotAge, and steady is replica.Node.ClockIsSteady.
func (g holder) expiredPoints(ended, steady bool, age func(name string) time.Duration) (expired []point) {
	for _, p := range g.points {
		if p.Undo && age(p.ID) > undoTime {
			expired = append(expired, p)
		}
	}
	points := g.scheduled()
	if g.schedule == nil || len(points) == 0 {
		return expired
	}
	if ended && g.orphaned() && age(points[len(points)-1].ID) > g.schedule.afterRemoval() {
		return append(expired, points...)
	}
	var times []time.Time
	for _, p := range points {
		times = append(times, p.Time)
	}
	for _, i := range g.schedule.expired(times, steady) {
		expired = append(expired, points[i])
	}
	return expired
}

// DeletePoints implements control.Protector.
func (s *Service) DeletePoints(ctx context.Context, name, guest, id string) (done control.Deleted, err error) {
	if err := CheckGuest(guest, false); err != nil {
		return done, err
	}
	volumes, err := s.openAll(ctx, name)
	if err != nil {
		return done, err
	}
	for _, v := range volumes {
		h, err := v.history(ctx)
		points := slices.DeleteFunc(h.points[guest], func(p point) bool { return id != "" && p.ID != id })
		if err == nil {
			err = v.deletePoints(ctx, points)
		}
		if err != nil {
			return done, err
		}
		if done.Points += len(points); len(points) > 0 {
			s.log.Info("restore points were deleted", "event", "snapshot-deleted", "volume", v.Name, "guest", guest, "snapshot", cmp.Or(id, "all points"))
		}
	}
	if done.Points == 0 {
		return done, fmt.Errorf("guest %s has %w: see trinas points %[1]s", guest, errNoPoint)
	}
	return done, nil
}

var errNoPoint = errors.New("no such restore point")
