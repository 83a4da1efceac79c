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
		h, err := v.history(ctx)
		if err != nil {
			return nil, err
		}
		names, err := v.namesInTrash(ctx, h)
		if err != nil {
			return nil, err
		}
		for _, t := range h.trash {
			out = append(out, control.TrashedDisk{Volume: v.Name, ID: t.Name, Guest: GuestOf(string(t.Path)), Name: names[t.File], Path: t.Path,
				Removed: t.Created, Expires: v.expiryOf(t), SizeBytes: t.SizeBytes, DataBytes: t.UsedBytes})
		}
	}
	return out, nil
}

// namesInTrash returns the names of the guests that had the disks.
func (v guestVolume) namesInTrash(ctx context.Context, h history) (map[volume.FileID]string, error) {
	if len(h.trash) == 0 {
		return nil, nil
	}
	records, err := v.List(ctx, recordDir)
	names, read := map[volume.FileID]string{}, map[string]bool{"": true}
	for _, t := range h.trash {
		id := GuestOf(string(t.Path))
		if err != nil || read[id] {
			continue
		}
		var saved []savedConfig
		saved, err = v.savedConfigs(ctx, records, id)
		read[id] = true
		for _, s := range saved {
			for _, d := range s.guest.Disks {
				names[d.File] = s.guest.Identity().Name
			}
		}
	}
	return names, err
}

// expiryOf returns when a disk will expire from the trash. That differs from its timestamp's answer
// after an outage, or if a clock was wrong.
func (v guestVolume) expiryOf(t replica.Snapshot) time.Time {
	keep := cmp.Or(v.node.TrashTime(v.ID), replica.DefaultTrashTime)
	age, known := v.node.SnapshotAge(v.ID, t.Name)
	if began := v.node.WallClock().Add(-age); known && began.Sub(t.Created).Abs() > time.Minute {
		return began.Add(keep)
	}
	return t.Created.Add(keep)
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
	h, err := v.history(ctx)
	if err != nil {
		return done, err
	}
	inv, err := s.readInventory(guest)
	if err != nil {
		return done, err
	}
	guests, err := v.guests(ctx, inv)
	if err != nil {
		return done, err
	}
	holders, err := v.holders(ctx, inv, guests, h)
	if err != nil {
		return done, err
	}
	for _, t := range h.trash {
		if guest == "" || GuestOf(string(t.Path)) == guest {
			if err := v.deleteSnapshots(ctx, t); err != nil {
				return done, err
			}
			done.Disks++
		}
	}
	for _, g := range holders {
		if g.former && g.orphaned() {
			if err := v.deletePoints(ctx, g.points); err != nil {
				return done, err
			}
			done.Points += len(g.points)
		}
	}
	s.log.Info("the trash was emptied", "event", "trash-emptied", "volume", name, "guest", cmp.Or(guest, "all"), "disks", done.Disks, "points", done.Points)
	return done, nil
}

// RestoreDisk implements control.Protector.
func (s *Service) RestoreDisk(ctx context.Context, name string, req control.RestoreDiskRequest) (done control.RestoredDisk, err error) {
	v, err := s.open(ctx, name)
	if err != nil {
		return done, err
	}
	h, err := v.history(ctx)
	if err != nil {
		return done, err
	}
	for _, t := range slices.Backward(h.trash) {
		if t.Name != string(req.Disk) && string(t.Path) != strings.TrimLeft(string(req.Disk), "/") {
			continue
		}
		to := strings.TrimLeft(string(cmp.Or(req.To, t.Path)), "/")
		if strings.HasPrefix(to, ".trinas-") {
			return done, errors.New(`names that begin with ".trinas-" are reserved for trinas: choose another path`)
		}
		if err := v.clone(ctx, t, to); err != nil {
			return done, fmt.Errorf("restore %s in volume %s: %w", to, name, err)
		}
		s.log.Info("a disk was restored from the trash", "event", "image-cloned", "volume", name, "image", string(t.Path), "snapshot", t.Name, "to", to)
		return control.RestoredDisk{Path: text.Name(to), Action: actionCreate}, nil
	}
	return done, fmt.Errorf("%.300s is not in the trash of volume %s: see trinas trash list %[2]s", req.Disk, name)
}

// clone creates a file with the content of a snapshot, and its directory if necessary.
func (v guestVolume) clone(ctx context.Context, from replica.Snapshot, to string) error {
	parent, name := path.Split(to)
	if err := v.node.MakeDirectories(ctx, v.Name, []string{parent}); err != nil {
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
