package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"trinas/agent/internal/protect"
	"trinas/replica/volume"
)

// This file chooses what a disk of a new copy starts from.

// origin returns what a disk is cloned from: its base, or else what probably has much of its content.
func (t *transfer) origin(ctx context.Context, m manifest, d manifestDisk, have []string, abandoned *plan) (volume.SnapshotRef, error) {
	if d.Base != nil {
		if !slices.Contains(have, d.Base.Point) {
			return volume.SnapshotRef{}, fmt.Errorf("the source has chosen a base for %s that was not offered to it", d.Path)
		}
		base, err := t.findDisk(ctx, *d.Base, volume.CopyPrefix, volume.HoldPrefix)
		return base.SnapshotRef, err
	}
	if abandoned != nil {
		if n := slices.IndexFunc(abandoned.Manifest.Disks, func(other manifestDisk) bool { return other.Path == d.Path }); n >= 0 {
			if from, err := t.fileAt(ctx, t.incoming(abandoned.diskName(n))); err != nil || from.File != 0 {
				return from, err
			}
		}
	}
	if ref, found := t.copyOfFile(d.File); found {
		if earlier, err := t.findDisk(ctx, ref, volume.CopyPrefix); !errors.Is(err, errPointGone) {
			return earlier.SnapshotRef, err
		}
	}
	if last := newest(t.current).disk(d.Path); last != nil {
		return last.SnapshotRef, nil
	}
	away, err := t.isMarked(ctx, awayDir, t.guest)
	switch {
	case err != nil || protect.GuestOf(d.Path) != t.guest:
		return volume.SnapshotRef{}, err
	case away:
		return t.fileAt(ctx, d.Path)
	}
	return t.seed(ctx, m, d)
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
func (t *transfer) seed(ctx context.Context, m manifest, d manifestDisk) (none volume.SnapshotRef, err error) {
	if !t.currentSettings().Seed {
		return none, nil
	}
	added, err := t.Find(ctx, t.path(seedFile))
	if err != nil {
		return none, err
	}
	file, err := t.fileAt(ctx, d.Path)
	if err != nil || file.File == 0 || file.File > added.File { // files are numbered in the order of their creation
		return none, err
	}
	if state, err := t.Node.ImageState(ctx, t.Name, d.Path); err != nil || len(state.Writers) > 0 {
		return none, err
	}
	guests, err := t.service.Protect.Guests(ctx, t.Volume, t.guest)
	if err != nil {
		return none, err
	}
	owner, found := guests[t.guest]
	if !found || !slices.ContainsFunc(owner.Disks, func(own protect.Disk) bool { return own.File == file.File }) ||
		owner.Config != nil && !owner.Identity().Matches(m.identity()) {
		return none, nil
	}
	return file, nil
}

// fileAt returns zero if there is no regular file.
func (t *transfer) fileAt(ctx context.Context, file string) (volume.SnapshotRef, error) {
	attr, err := t.Find(ctx, file)
	if attr.Type != volume.Regular {
		return volume.SnapshotRef{}, err
	}
	return volume.SnapshotRef{File: attr.File, Gen: attr.Gen}, nil
}
