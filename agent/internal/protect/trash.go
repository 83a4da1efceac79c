package protect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Trash implements control.Protector.
func (s *Service) Trash(ctx context.Context, name string) ([]control.TrashedDisk, error) {
	volumes, err := s.openAll(ctx, name)
	if err != nil {
		return nil, err
	}
	out := []control.TrashedDisk{}
	for _, v := range volumes {
		trash, err := v.Snapshots(ctx, volume.TrashPrefix)
		if err != nil {
			return nil, err
		}
		saved, err := v.savedConfigsFor(ctx, trash)
		if err != nil {
			return nil, err
		}
		for _, t := range trash {
			d := control.TrashedDisk{Volume: v.Name, ID: t.Name, Guest: GuestOf(string(t.Path)), Path: text.Name(t.Path), Removed: t.Time(),
				Expires: s.expiryOf(v.ID, t.Name, t.Time(), cmp.Or(s.node.TrashTime(v.ID), replica.DefaultTrashTime)), SizeBytes: t.SizeBytes, DataBytes: t.UsedBytes}
			if g := newestNaming(saved[d.Guest], keyOf(t)); g != nil {
				d.Name, d.Attached = g.name(), !g.disk(keyOf(t)).Unused
			}
			out = append(out, d)
		}
	}
	return out, nil
}

// savedConfigsFor returns the saved configurations of the guests that have disks in the trash, by number.
func (v guestVolume) savedConfigsFor(ctx context.Context, trash []store.Snapshot) (map[string][]savedConfig, error) {
	if len(trash) == 0 {
		return nil, nil
	}
	records, err := v.List(ctx, recordDir)
	saved := map[string][]savedConfig{"": nil}
	for _, t := range trash {
		id := GuestOf(string(t.Path))
		if _, read := saved[id]; err == nil && !read {
			saved[id], err = v.savedConfigs(ctx, records, id)
		}
	}
	return saved, err
}

// expiryOf returns when a snapshot will expire that is kept for a fixed time. That differs from its timestamp's
// answer after an outage, or if a clock was wrong.
func (s *Service) expiryOf(in volume.ID, name string, created time.Time, keep time.Duration) time.Time {
	age, known := s.node.SnapshotAge(in, name)
	if began := s.node.WallClock().Add(-age); known && began.Sub(created).Abs() > time.Minute {
		return began.Add(keep)
	}
	return created.Add(keep)
}

// EmptyTrash implements control.Protector. It also deletes the points of destroyed guests, which
// would keep the same data.
func (s *Service) EmptyTrash(ctx context.Context, name, guest string) (done control.Deleted, err error) {
	if err := CheckGuest(guest, true); err != nil {
		return done, err
	}
	v, err := s.open(ctx, name)
	if err != nil {
		return done, err
	}
	h, err := s.history(ctx, v)
	if err != nil {
		return done, err
	}
	points, err := v.pointsOfDestroyed(ctx, h, guest)
	if err != nil {
		return done, err
	}
	for _, t := range h.trashIn(v.ID) {
		if guest == "" || GuestOf(string(t.Path)) == guest {
			if err := store.DeleteSnapshots(ctx, t); err != nil {
				return done, err
			}
			done.Disks++
		}
	}
	if err := deletePoints(ctx, points); err != nil {
		return done, err
	}
	done.Points = len(points)
	s.log.Info("the trash was emptied", "event", "trash-emptied", "volume", name, "guest", cmp.Or(guest, "all"), "disks", done.Disks, "points", done.Points)
	return done, nil
}

// pointsOfDestroyed returns the points with a disk in the volume, of one destroyed guest or of all.
func (v guestVolume) pointsOfDestroyed(ctx context.Context, h history, guest string) (points []point, err error) {
	inv, err := v.readInventory(guest)
	if err != nil {
		return nil, err
	}
	for _, each := range v.client.Volumes() {
		if h.unknown[each.ID] != nil {
			continue
		}
		home := guestVolume{v.Service, each}
		guests, err := home.guests(ctx, inv)
		if err != nil {
			return nil, err
		}
		holders, err := home.holders(ctx, inv, guests, h)
		if err != nil {
			return nil, err
		}
		for _, g := range holders {
			if g.former && g.orphaned() {
				points = append(points, slices.DeleteFunc(g.points, func(p point) bool { return !p.isIn(v.Name) })...)
			}
		}
	}
	return points, nil
}

// RestoreDisk implements control.Protector.
func (s *Service) RestoreDisk(ctx context.Context, name string, req control.RestoreDiskRequest) (done control.RestoredDisk, err error) {
	v, err := s.open(ctx, name)
	if err != nil {
		return done, err
	}
	trash, err := v.Snapshots(ctx, volume.TrashPrefix)
	if err != nil {
		return done, err
	}
	for _, t := range slices.Backward(trash) {
		if t.Name != string(req.Disk) && string(t.Path) != strings.TrimLeft(string(req.Disk), "/") {
			continue
		}
		to := strings.TrimLeft(string(cmp.Or(req.To, text.Name(t.Path))), "/")
		if strings.HasPrefix(to, ".trinas-") {
			return done, errors.New(`names that begin with ".trinas-" are reserved for trinas: choose another path`)
		}
		if err := clone(ctx, v.Volume, t.SnapshotRef, to); err != nil {
			return done, fmt.Errorf("restore %s in volume %s: %w", to, name, err)
		}
		s.log.Info("a disk was restored from the trash", "event", "image-cloned", "volume", name, "image", string(t.Path), "snapshot", t.Name, "to", to)
		return control.RestoredDisk{Path: text.Name(to), Action: actionCreate, Volume: name}, nil
	}
	return done, fmt.Errorf("%.300s is not in the trash of volume %s: see trinas trash list %[2]s", req.Disk, name)
}

// clone creates a file with the content of a snapshot, and its directory if necessary.
func clone(ctx context.Context, v store.Volume, from volume.SnapshotRef, to string) error {
	parent, name := path.Split(to)
	if err := v.Node.MakeDirectories(ctx, v.Name, []string{parent}); err != nil {
		return err
	}
	dir, err := v.Find(ctx, parent)
	if err != nil {
		return err
	}
	_, err = v.Do(ctx, volume.Op{Kind: volume.Clone, File: from.File, Gen: from.Gen, Name: from.Name, File2: dir.File, Gen2: dir.Gen, Name2: name})
	switch {
	case errors.Is(err, syscall.EEXIST):
		return fmt.Errorf("%w: choose another path, or remove that file first", replica.ErrImageExists)
	case errors.Is(err, syscall.ENOENT):
		return fmt.Errorf("%s has just expired, or given way to new data: choose another point", from.Name)
	}
	return err
}
