package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
)

// This file finds what a restore starts from.

// removedTogether is how far apart the removals of a guest's disks may be if no saved configuration
// says which disks belong together.
const removedTogether = 5 * time.Minute

// source is a point, or the removal of a disk.
type source struct {
	guestVolume
	history history
	id      string
	time    time.Time
	point   *point           // nil for the trash
	removed replica.Snapshot // for the trash
}

// findSource returns the newest source that a request allows, from all volumes that it allows.
func (s *Service) findSource(ctx context.Context, req control.RestoreRequest) (found source, err error) {
	volumes, err := s.openAll(ctx, req.Volume)
	if err != nil {
		return found, err
	}
	for _, v := range volumes {
		h, err := v.history(ctx)
		if err != nil {
			return found, err
		}
		for _, c := range v.candidates(h, req) {
			if found.id == "" || c.isNewer(found) {
				found = c
			}
		}
	}
	switch {
	case found.id != "":
		return found, nil
	case req.From != "":
		return found, fmt.Errorf("%.80q is neither one of its points nor one of its disks in the trash: see trinas points %s and trinas trash list", req.From, req.Guest)
	case !req.At.IsZero():
		return found, fmt.Errorf("it has no restore point that old: see trinas points %s", req.Guest)
	case req.Trash:
		return found, errors.New("it has no disk in the trash: see trinas trash list")
	}
	return found, errors.New("it has no restore point and no disk in the trash: see trinas points and trinas trash list")
}

// isNewer compares times only between volumes, because a clock may have been wrong.
func (s source) isNewer(other source) bool {
	if s.ID == other.ID {
		return s.history.order[s.id] > s.history.order[other.id]
	}
	return !s.time.Before(other.time)
}

// candidates returns the newest point and the newest trash of the volume that a request allows.
func (v guestVolume) candidates(h history, req control.RestoreRequest) (found []source) {
	for _, p := range h.points[req.Guest] {
		closer := !p.Time.Truncate(time.Second).After(req.At) && (found == nil || !p.Time.Before(found[0].time))
		if p.ID == req.From || req.From == "" && !req.Trash && !p.Undo && (req.At.IsZero() || closer) {
			found = []source{{guestVolume: v, history: h, id: p.ID, time: p.Time, point: &p}}
		}
	}
	for _, t := range slices.Backward(h.trash) {
		if GuestOf(string(t.Path)) == req.Guest && (t.Name == req.From || req.From == "" && req.At.IsZero()) {
			return append(found, source{guestVolume: v, history: h, id: t.Name, time: t.Created, removed: t})
		}
	}
	return found
}

// piece is a disk of the guest to restore, and where its content is.
type piece struct {
	Disk
	from replica.Snapshot // without a name if the disk still exists, and is not part of a point

	patches []Patch
}

// load returns the guest as it was, and its disks. notes describe what cannot be restored.
func (s source) load(ctx context.Context, id string) (g Guest, pieces []piece, notes []string, err error) {
	if s.point != nil {
		g, pieces, err = s.loadPoint(ctx)
		return g, pieces, nil, err
	}
	if g, err = s.guestInTrash(ctx, id); err != nil {
		return g, nil, nil, err
	}
	for _, d := range g.Disks {
		if t := s.history.trashed(d.File); t != nil {
			pieces = append(pieces, piece{Disk: d, from: *t})
			continue
		}
		switch attr, err := s.Find(ctx, string(d.Path)); {
		case err != nil:
			return g, nil, nil, err
		case attr.File == d.File:
			pieces = append(pieces, piece{Disk: d, from: replica.Snapshot{File: d.File, Gen: d.Gen}})
		case !d.Unused && !strings.Contains(d.Source, "-cloudinit"):
			notes = append(notes, fmt.Sprintf("The disk %s is not in the trash, and cannot be restored.", d.Path))
		}
	}
	return g, pieces, notes, nil
}

func (s source) loadPoint(ctx context.Context) (g Guest, pieces []piece, err error) {
	attr, err := s.Find(ctx, recordDir+"/"+s.id)
	if err == nil {
		g, err = s.readRecord(ctx, attr)
	}
	if errors.Is(err, store.ErrNoRecord) {
		return g, nil, fmt.Errorf("%s: %w: choose another point, or get its disks with trinas image clone --snapshot", s.id, err)
	}
	for _, d := range g.Disks {
		at := slices.IndexFunc(s.point.disks, func(snap replica.Snapshot) bool { return snap.File == d.File })
		if at < 0 {
			return g, nil, fmt.Errorf("%s lacks the disk %s, whose snapshot was deleted: choose another point", s.id, d.Path)
		}
		pieces = append(pieces, piece{Disk: d, from: s.point.disks[at]})
	}
	return g, pieces, err
}

// guestInTrash returns the newest saved guest that has the removed disk. Without one, the guest
// consists of the disks in its directory that were removed at about the same time.
func (s source) guestInTrash(ctx context.Context, id string) (Guest, error) {
	records, err := s.List(ctx, recordDir)
	if err != nil {
		return Guest{}, err
	}
	saved, err := s.savedConfigs(ctx, records, id)
	if err != nil {
		return Guest{}, err
	}
	together := slices.DeleteFunc(slices.Clone(s.history.trash), func(t replica.Snapshot) bool {
		return GuestOf(string(t.Path)) != id || t.Created.After(s.time) || s.time.Sub(t.Created) > removedTogether
	})
	// qm destroy can also remove disks that the configuration does not name, and those last.
	for _, t := range slices.Backward(together) {
		for _, c := range slices.Backward(saved) {
			if slices.ContainsFunc(c.guest.Disks, func(d Disk) bool { return d.File == t.File }) {
				return c.guest, nil
			}
		}
	}
	g := Guest{ID: id}
	for _, t := range slices.Backward(together) {
		if !slices.ContainsFunc(g.Disks, func(d Disk) bool { return d.Path == t.Path }) {
			g.Disks = append(g.Disks, Disk{Path: t.Path, File: t.File, Gen: t.Gen})
		}
	}
	slices.Reverse(g.Disks)
	return g, nil
}
