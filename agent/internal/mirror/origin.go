package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// This file chooses what a disk of a new copy starts from.

// origin returns what a disk is cloned from: its base, or else what probably has much of its content. The disk
// stays in the volume of that, so a guest's disks return to their own volumes.
func (t *transfer) origin(ctx context.Context, m manifest, d manifestDisk, have []string, abandoned *plan) (plannedDisk, error) {
	if d.Base != nil {
		if !slices.Contains(have, d.Base.Point) {
			return plannedDisk{}, fmt.Errorf("the source has chosen a base for %s that was not offered to it", d.Path)
		}
		base, err := t.findDisk(ctx, *d.Base, volume.CopyPrefix, volume.HoldPrefix)
		return t.planned(base.In, base.SnapshotRef), err
	}
	if from, err := t.unfinishedDisk(ctx, d, abandoned); err != nil || from.From.File != 0 {
		return from, err
	}
	if ref, found := t.copyOfFile(d.File); found {
		if earlier, err := t.findDisk(ctx, ref, volume.CopyPrefix); !errors.Is(err, errPointGone) {
			return t.planned(earlier.In, earlier.SnapshotRef), err
		}
	}
	if last := newest(t.current).disk(d.Path); last != nil {
		return t.planned(last.In, last.SnapshotRef), nil
	}
	var from volume.SnapshotRef
	in := t.volumeFor(d)
	away, err := t.isMarked(ctx, awayDir, t.guest)
	if err == nil && in.ID != t.ID {
		_, err = t.Open(ctx, in.Name)
	}
	switch {
	case err != nil || protect.GuestOf(d.pathInVolume()) != t.guest:
	case away:
		from, err = fileAt(ctx, in, d.pathInVolume())
	default:
		from, err = t.seed(ctx, in, m, d.pathInVolume())
	}
	return t.planned(in, from), err
}

func (t *transfer) planned(in store.Volume, from volume.SnapshotRef) plannedDisk {
	if in.ID == t.ID {
		return plannedDisk{From: from}
	}
	return plannedDisk{From: from, Volume: in.ID}
}

// unfinishedDisk returns what has arrived of a disk for a plan that may be nil, or zero.
func (t *transfer) unfinishedDisk(ctx context.Context, d manifestDisk, pl *plan) (none plannedDisk, err error) {
	if pl == nil {
		return none, nil
	}
	n := slices.IndexFunc(pl.Manifest.Disks, func(other manifestDisk) bool { return other.Path == d.Path })
	if n < 0 {
		return none, nil
	}
	in, err := t.plannedVolume(ctx, pl.Disks[n])
	if errors.Is(err, errPointGone) {
		return none, nil
	} else if err != nil {
		return none, err
	}
	from, err := fileAt(ctx, in, t.incoming(pl.diskName(n)))
	return t.planned(in, from), err
}

// copyOfFile finds a disk that another guest had before.
func (t *transfer) copyOfFile(file volume.FileID) (ref diskRef, found bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.sortedGuests() {
		if ref, found = g.files[file]; found && g.Guest != t.guest {
			return ref, true
		}
	}
	return ref, false
}

// seed returns the file that an admin has put at a disk's path, or zero. What the mirror then fetches
// tells the source what that file holds. So it must be older than the mirror, inactive, and not a disk
// of one of this site's own guests.
func (t *transfer) seed(ctx context.Context, in store.Volume, m manifest, path string) (none volume.SnapshotRef, err error) {
	if !t.currentSettings().Seed {
		return none, nil
	}
	added, err := in.Find(ctx, t.path(seedFile))
	if err != nil {
		return none, err
	}
	file, err := fileAt(ctx, in, path)
	if err != nil || file.File == 0 || file.File > added.File { // files are numbered in the order of their creation
		return none, err
	}
	if state, err := t.Node.ImageState(ctx, in.Name, path); err != nil || len(state.Writers) > 0 {
		return none, err
	}
	guests, err := t.service.Protect.Guests(ctx, in, t.guest)
	if err != nil {
		return none, err
	}
	owner, found := guests[t.guest]
	if !found || !slices.ContainsFunc(owner.Disks, func(own protect.Disk) bool { return own.Volume == in.ID && own.File == file.File }) ||
		owner.Config != nil && !owner.IdentityIn(in.ID).Matches(m.identity()) {
		return none, nil
	}
	return file, nil
}

// fileAt returns zero if there is no regular file.
func fileAt(ctx context.Context, in store.Volume, file string) (volume.SnapshotRef, error) {
	attr, err := in.Find(ctx, file)
	if attr.Type != volume.Regular {
		return volume.SnapshotRef{}, err
	}
	return volume.SnapshotRef{File: attr.File, Gen: attr.Gen}, nil
}
