package protect

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica"
)

// Proxmox gives a new guest the lowest free number, so a number has one holder after another. This file
// finds out which of a number's points belong to which of them.

// holder is a guest that has or had a number, with its points in one volume.
type holder struct {
	Guest            // a former one as in its newest point
	former    bool   // it was destroyed
	tag       string // ends the random part of its points' IDs
	points    []point
	schedule  *schedule // nil: it has none
	excepted  bool      // that schedule is its own
	removedAt time.Time // of a former one, if known
}

// holders returns those of each number that has a guest, points or an exception. The present one is last.
func (v guestVolume) holders(ctx context.Context, inv inventory, guests map[string]Guest, h history) (all []holder, err error) {
	settings := v.node.Settings(v.ID)
	ids := slices.Concat(slices.Collect(maps.Keys(guests)), slices.Collect(maps.Keys(h.points)), exceptions(settings))
	slices.SortFunc(ids, CompareGuests)
	for _, id := range slices.Compact(ids) {
		if inv.only != "" && id != inv.only {
			continue
		}
		var present *Guest
		if g, exists := guests[id]; exists {
			present = &g
		} else if c := inv.config(id); c != nil {
			present = new(guestOfConfig(*c))
		}
		of, err := v.holdersOf(ctx, h, id, present)
		if err != nil {
			return nil, err
		}
		for _, each := range of {
			each.schedule, each.excepted = scheduleFor(settings, each.Guest)
			all = append(all, each)
		}
	}
	return all, nil
}

// holdersOf returns those of one number. present is the guest that has it now, or nil.
func (v guestVolume) holdersOf(ctx context.Context, h history, id string, present *Guest) (all []holder, err error) {
	for _, p := range h.points[id] {
		at := slices.IndexFunc(all, func(other holder) bool { return other.tag == p.tag })
		if at < 0 {
			at, all = len(all), append(all, holder{Guest: Guest{ID: id}, former: true, tag: p.tag})
		}
		all[at].points = append(all[at].points, p)
	}
	var now holder
	if len(all) > 0 {
		now.tag = unusedTag(all, func() string { return randomName()[:4] })
	}
	// A common disk is the usual evidence, and needs no record to be read.
	at := slices.IndexFunc(all, func(each holder) bool { return present != nil && each.newest().hasDiskOf(*present) })
	for i := len(all) - 1; i >= 0; i-- {
		if i == at {
			continue
		}
		if err := v.loadFormer(ctx, h, &all[i]); err != nil {
			return nil, err
		}
		if at < 0 && present != nil && all[i].Identity().Same(present.Identity()) {
			at = i
		}
	}
	if at >= 0 {
		now.tag, now.points = all[at].tag, all[at].points
		all = slices.Delete(all, at, at+1)
	}
	if present != nil {
		now.Guest = *present
		all = append(all, now)
	}
	return all, nil
}

// unusedTag draws tags until it has one that no holder has. A new guest would otherwise inherit the
// points of a destroyed one, and its retention would delete them.
func unusedTag(holders []holder, draw func() string) string {
	for {
		if tag := draw(); !slices.ContainsFunc(holders, func(g holder) bool { return g.tag == tag }) {
			return tag
		}
	}
}

func (g holder) newest() point { return g.points[len(g.points)-1] }

// scheduled returns the points without the undo points.
func (g holder) scheduled() []point {
	return slices.DeleteFunc(slices.Clone(g.points), func(p point) bool { return p.Undo })
}

// moved reports whether a guest exists, and has no disk in the volume that a point could hold.
func (g holder) moved() bool { return !g.former && len(g.attached()) == 0 }

// orphaned reports whether all disks in its points have been removed.
func (g holder) orphaned() bool {
	return !slices.ContainsFunc(g.points, func(p point) bool {
		return slices.ContainsFunc(p.disks, func(s replica.Snapshot) bool { return !s.Removed })
	})
}

// loadFormer reads what is stored about a holder that may have been destroyed.
func (v guestVolume) loadFormer(ctx context.Context, h history, g *holder) error {
	var saved Guest
	newest := g.newest()
	err := v.Read(ctx, recordDir+"/"+newest.ID, &saved)
	if err == nil {
		g.Config, g.Disks = saved.Config, saved.Disks
		err = v.Read(ctx, recordDir+"/"+removedPrefix+newest.ID, &g.removedAt)
	}
	if !errors.Is(err, store.ErrNoRecord) {
		return err
	}
	for _, d := range newest.disks {
		if t := h.trashed(d.File); t != nil {
			g.removedAt = t.Created
		}
	}
	return nil
}

// tagOf returns the tag for a new point of a guest.
func (v guestVolume) tagOf(ctx context.Context, g Guest) (string, error) {
	h, err := v.history(ctx)
	if err != nil {
		return "", err
	}
	all, err := v.holdersOf(ctx, h, g.ID, &g)
	if err != nil {
		return "", err
	}
	return all[len(all)-1].tag, nil
}

// hasPointsElsewhere reports whether a guest has a disk in another volume that has a schedule for it.
// That volume's primary then reports its problems.
func (v guestVolume) hasPointsElsewhere(inv inventory, g Guest) bool {
	for _, other := range v.client.Volumes() {
		s, _ := scheduleFor(v.node.Settings(other.ID), g)
		if other.ID != v.ID && s != nil && slices.ContainsFunc(g.storages(), func(storage string) bool { return inv.layoutOf(storage, other.Name) != nil }) {
			return true
		}
	}
	return false
}

// whyMoved explains why a guest that has moved gets no points.
func (inv inventory) whyMoved(g Guest, volumeName string) string {
	storages := slices.DeleteFunc(g.storages(), func(storage string) bool { return inv.layoutOf(storage, volumeName) != nil })
	if len(storages) == 0 {
		return "it has no attached disk in this volume: attach or restore one"
	}
	return "its disks are on storage " + strings.Join(storages, " and ") + ", which takes no points of it: protect it there, or move them here"
}
