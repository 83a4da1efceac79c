package protect

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// Proxmox gives a new guest the lowest free number, so a number has one holder after another. This file
// finds out which of a number's points belong to which of them.

// holder is a guest that has or had a number, as one volume sees it.
type holder struct {
	Guest         // a former one as in its newest point
	former bool   // it was destroyed
	moved  bool   // it exists, and has no disk in the volume that a point could hold
	tag    string // ends the random part of the IDs of its points in the volume
	// points has those whose home is the volume. If the guest has a home, it has all others too.
	points    []point
	home      volume.ID // the volume whose schedule it follows; 0: none
	schedule  *schedule // that one, or else this volume's; nil: there is none
	excepted  bool      // this volume has an exception for it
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
			present = new(inv.guestOf(*c))
		}
		of, err := v.holdersOf(ctx, h, id, present)
		if err != nil {
			return nil, err
		}
		for _, each := range of {
			if each.schedule, each.excepted = scheduleIn(settings, v.ID, each.Guest); !each.former {
				if err := v.follow(ctx, h, &each); err != nil {
					return nil, err
				}
			}
			all = append(all, each)
		}
	}
	return all, nil
}

// follow gives a present holder the schedule that it follows, and then also its points in other volumes.
func (v guestVolume) follow(ctx context.Context, h history, g *holder) error {
	g.moved = !slices.ContainsFunc(g.protected(), func(d Disk) bool { return d.Volume == v.ID })
	s, home := v.scheduleOf(g.Guest)
	if s != nil || !g.moved || home != 0 {
		g.schedule = s
	}
	if s == nil {
		return nil
	}
	g.home = home
	lists := [][]point{g.points}
	for _, other := range v.Others() {
		if g.Config == nil || len(h.pointsAt(other.ID, g.ID)) == 0 { // without Proxmox, each volume has its own guests
			continue
		}
		there, err := guestVolume{v.Service, other}.presentHolder(ctx, h, g.Guest)
		if err != nil {
			return err
		}
		lists = append(lists, there.points)
	}
	g.points = inTimeOrder(lists)
	return nil
}

// presentHolder returns a guest with the tag and the points that it has in the volume.
func (v guestVolume) presentHolder(ctx context.Context, h history, g Guest) (holder, error) {
	all, err := v.holdersOf(ctx, h, g.ID, &g)
	if err != nil {
		return holder{}, err
	}
	return all[len(all)-1], nil
}

// holdersOf returns those of one number. present is the guest that has it now, or nil.
func (v guestVolume) holdersOf(ctx context.Context, h history, id string, present *Guest) (all []holder, err error) {
	for _, p := range h.pointsAt(v.ID, id) {
		at := slices.IndexFunc(all, func(other holder) bool { return other.tag == p.tag })
		if at < 0 {
			at, all = len(all), append(all, holder{ID: id, former: true, tag: p.tag})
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
		if at < 0 && present != nil && all[i].isSame(*present) {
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

// scheduled returns the points that its schedule has taken.
func (g holder) scheduled() []point {
	return slices.DeleteFunc(slices.Clone(g.points), func(p point) bool { return p.lifetime() > 0 })
}

// isAway reports whether the primary of another volume looks after the guest's scheduled points.
func (g holder) isAway(from volume.ID) bool { return g.home != 0 && g.home != from }

// orphaned reports whether all disks in its points have been removed, or have left its directory.
func (g holder) orphaned() bool {
	return !slices.ContainsFunc(g.points, func(p point) bool {
		return slices.ContainsFunc(p.disks, func(s store.Snapshot) bool { return !s.Removed && Disk{Path: text.Name(s.Path)}.owner() == g.ID })
	})
}

// loadFormer reads what is stored about a holder that may have been destroyed.
func (v guestVolume) loadFormer(ctx context.Context, h history, g *holder) error {
	newest := g.newest()
	saved, err := v.readRecordAt(ctx, recordOf(newest.ID))
	if err == nil {
		g.Config, g.Disks = saved.Config, saved.Disks
		err = v.Read(ctx, removalOf(newest.ID), &g.removedAt)
	}
	if !errors.Is(err, store.ErrNoRecord) {
		return err
	}
	for _, d := range newest.disks {
		if t := h.trashed(keyOf(d)); t != nil {
			g.removedAt = t.Time()
		}
	}
	return nil
}

// whyMoved explains why a guest that has moved gets no points.
func (inv inventory) whyMoved(g Guest, from volume.ID) string {
	storages := slices.DeleteFunc(g.storages(), func(name string) bool { return inv.storages[name].in.ID == from })
	if len(storages) == 0 {
		return "it has no attached disk in this volume: attach or restore one"
	}
	return "its disks are on storage " + strings.Join(storages, " and ") + ", which takes no points of it: protect it there, or move them here"
}
