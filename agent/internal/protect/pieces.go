package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/internal/store"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file finds the guest that a source has, and the content of each of its disks.

// piece is a disk of the guest to restore, and where its content is.
type piece struct {
	Disk
	in   store.Volume
	from volume.SnapshotRef // without a name if the disk still exists, and is not part of a point

	patches []Patch
}

// savedGuest is a guest as it was.
type savedGuest struct {
	Guest
	pieces    []piece
	lost      []Disk   // its protected disks that cannot be restored
	obstacles []string // why, unless they are simply gone

	// Of a mirror's copy: see Copy.
	mirrored, returns bool
	missing           []string
}

func (g *savedGuest) lose(d Disk, obstacle string) {
	if g.lost = append(g.lost, d); !slices.Contains(g.obstacles, obstacle) {
		g.obstacles = append(g.obstacles, obstacle)
	}
}

func (g savedGuest) hasLost(source string) bool {
	return slices.ContainsFunc(g.lost, func(d Disk) bool { return d.Source == source })
}

func (d Disk) isCloudInit() bool { return strings.Contains(d.Source, "-cloudinit") }

func (s source) load(ctx context.Context, id string) (g savedGuest, err error) {
	if s.point != nil {
		return s.loadPoint(ctx)
	}
	if g.Guest, err = s.guestInTrash(ctx, id); err != nil {
		return g, err
	}
	for _, d := range g.Disks {
		p, found, err := s.findRemoved(ctx, d)
		switch {
		case err != nil:
			return g, fmt.Errorf("its disk %s: %w", d.Path, err)
		case found:
			g.pieces = append(g.pieces, p)
		case !d.isProtected() || d.isCloudInit():
		case s.history.unknown[d.Volume] != nil:
			g.lose(d, s.history.unknown[d.Volume].Error())
		default:
			g.lost = append(g.lost, d)
		}
	}
	return g, nil
}

// findRemoved looks for a disk in the trash, and then at its path.
func (s source) findRemoved(ctx context.Context, d Disk) (p piece, found bool, err error) {
	if t := s.history.trashed(d.key()); t != nil {
		return piece{Disk: d, in: t.In, from: t.SnapshotRef}, true, nil
	}
	in, exists := s.client.ByID(d.Volume)
	if s.history.unknown[d.Volume] != nil || !exists {
		return p, false, nil
	}
	attr, err := in.Find(ctx, string(d.Path))
	return piece{Disk: d, in: in, from: volume.SnapshotRef{File: d.File, Gen: d.Gen}}, attr.File == d.File, err
}

func (s source) loadPoint(ctx context.Context) (g savedGuest, err error) {
	if g.Guest, err = s.readRecordAt(ctx, recordOf(s.id)); errors.Is(err, store.ErrNoRecord) {
		return g, fmt.Errorf("%s: %w: choose another point, or get its disks with trinas image clone --snapshot", s.id, err)
	}
	for _, d := range g.protected() {
		if err := s.history.unknown[d.Volume]; err != nil {
			g.lose(d, err.Error())
			continue
		}
		from := s.point.disk(d.key())
		if from == nil {
			return g, fmt.Errorf("%s lacks the disk %s, whose snapshot was deleted: choose another point", s.id, d.Path)
		}
		g.pieces = append(g.pieces, piece{Disk: d, in: from.In, from: from.SnapshotRef})
	}
	return g, err
}

// guestInTrash returns the newest saved guest that has the removed disk. Without one, the guest
// consists of the disks in its directory that were removed at about the same time.
func (s source) guestInTrash(ctx context.Context, id string) (Guest, error) {
	saved, err := s.savedConfigsOf(ctx, id)
	if err != nil {
		return Guest{}, err
	}
	together := slices.DeleteFunc(s.history.trashIn(s.ID), func(t store.Snapshot) bool {
		return GuestOf(string(t.Path)) != id || s.history.order[s.ID][t.Name] > s.history.order[s.ID][s.id] || s.time.Sub(t.Time()).Abs() > removedTogether
	})
	// qm destroy can also remove disks that the configuration does not name, and those last.
	for _, t := range slices.Backward(together) {
		if g := newestNaming(saved, keyOf(t)); g != nil {
			return s.withUnrecorded(ctx, *g)
		}
	}
	g := Guest{ID: id}
	for _, t := range slices.Backward(together) {
		if !slices.ContainsFunc(g.Disks, func(d Disk) bool { return d.Path == text.Name(t.Path) }) {
			g.Disks = append(g.Disks, Disk{Volume: s.ID, Path: text.Name(t.Path), File: t.File, Gen: t.Gen})
		}
	}
	slices.Reverse(g.Disks)
	return g, nil
}

// withUnrecorded adds the disks in other volumes, which the records of releases up to 0.5.0 do not have. It
// takes them from the records there, if they were removed at about the same time.
func (s source) withUnrecorded(ctx context.Context, g Guest) (Guest, error) {
	if g.Config == nil || len(g.recordIn(s.ID).Elsewhere) > 0 {
		return g, nil
	}
	nearby := slices.DeleteFunc(slices.Clone(s.history.trash), func(t store.Snapshot) bool {
		return t.In.ID == s.ID || GuestOf(string(t.Path)) != g.ID || s.time.Sub(t.Time()).Abs() > removedTogether
	})
	for _, in := range store.VolumesOf(nearby) {
		saved, err := guestVolume{s.Service, in}.savedConfigsOf(ctx, g.ID)
		if err != nil {
			return g, err
		}
		for _, t := range slices.Backward(nearby) {
			if there := newestNaming(saved, keyOf(t)); t.In.ID == in.ID && there != nil && there.isSame(g) && KeyOf(g.Config, there.disk(keyOf(t)).Source) != "" {
				g.Disks = slices.Concat(g.Disks, slices.DeleteFunc(slices.Clone(there.Disks), func(d Disk) bool { return d.Volume != in.ID }))
				break
			}
		}
	}
	return g, nil
}
