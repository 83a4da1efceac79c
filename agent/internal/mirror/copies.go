package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// This file reads and expires the copies that have one guest's number.

// formerGuest is a guest whose number another one has got at the source. formerDir/GUEST lists them.
type formerGuest struct {
	Name    string    `json:"name,omitempty"`
	Removed time.Time `json:"removed"` // or when its successor appeared
	Copies  []string  `json:"copies"`  // their IDs

	copies []point // those that exist
}

// shelf has all copies with one number.
type shelf struct {
	current []point // those of the guest that has it now, the oldest first
	former  []formerGuest
}

func (p pair) readShelf(ctx context.Context, guest string) (s shelf, err error) {
	all, err := p.points(ctx, volume.CopyPrefix, guest)
	if err != nil {
		return s, err
	}
	return p.shelve(ctx, guest, all)
}

// shelve sorts a number's copies by their guests.
func (p pair) shelve(ctx context.Context, guest string, all []point) (s shelf, err error) {
	// Without this record, the present guest's retention would delete the copies of earlier guests.
	if err := p.Read(ctx, p.path(formerDir, guest), &s.former); errors.Is(err, store.ErrBadRecord) || err != nil && !errors.Is(err, store.ErrNoRecord) {
		return s, fmt.Errorf("list the earlier guests with number %s: %w", guest, err)
	}
	for _, c := range all {
		if at := slices.IndexFunc(s.former, func(f formerGuest) bool { return slices.Contains(f.Copies, c.id) }); at >= 0 {
			s.former[at].copies = append(s.former[at].copies, c)
		} else {
			s.current = append(s.current, c)
		}
	}
	s.former = slices.DeleteFunc(s.former, func(f formerGuest) bool { return len(f.copies) == 0 })
	return s, nil
}

func (s shelf) all() (all []point) {
	for _, f := range s.former {
		all = append(all, f.copies...)
	}
	return append(all, s.current...)
}

// describeCopies lists the copies themselves only if points is set.
func describeCopies(guest string, copies []point, points bool) control.GuestProtection {
	g := control.GuestProtection{Guest: guest, NewestPoint: newest(copies).time, PointCount: len(copies)}
	for _, c := range copies {
		if used, written := c.dataBytes(); points {
			var volumes []string
			for _, v := range store.VolumesOf(c.disks) {
				volumes = append(volumes, v.Name)
			}
			g.Points = append(g.Points, control.Point{ID: c.name, Time: c.time, Disks: len(c.disks), DataBytes: used, WrittenBytes: written,
				Volumes: strings.Join(volumes, ",")})
		}
	}
	return g
}

func (s shelf) describeFormer(guest string, points bool) (all []control.GuestProtection) {
	for _, f := range s.former {
		g := describeCopies(guest, f.copies, points)
		g.Name, g.Removed, g.RemovedAt = f.Name, true, f.Removed
		all = append(all, g)
	}
	return all
}

// noteShelf updates what the puller knows of a guest's copies.
func (p *puller) noteShelf(ctx context.Context, guest string, s shelf) error {
	last, all := newest(s.current), s.all()
	p.mu.Lock()
	changed := p.guest(guest).newest.id != last.id
	p.mu.Unlock()
	var m manifest
	if changed && last.id != "" {
		if err := p.Read(ctx, p.path(copiesDir, guest, last.id), &m); err != nil && !errors.Is(err, store.ErrNoRecord) {
			return err
		}
	}
	p.update(guest, func(g *guestState) {
		if g.newest = last; changed {
			g.digest, g.identity, g.needs, g.diskCount = m.Digest, m.identity(), needsOf(m.Config), len(m.Disks)
			p.setAsOf(g, last.time)
			g.damaged = m.damagedDisks()
		}
		for _, d := range m.Disks {
			g.files[d.File] = diskRef{last.id, d.Path}
		}
		maps.DeleteFunc(g.files, func(file volume.FileID, ref diskRef) bool { return file == 0 || !hasPoint(all, ref.Point) })
		g.copies, g.disks, g.former = len(s.current), 0, s.describeFormer(guest, false)
		for _, c := range all {
			g.disks += len(c.disks)
		}
	})
	return nil
}

// expire deletes the copies that are no longer kept, and reads the others.
func (t *transfer) expire(ctx context.Context) error {
	all, err := t.deleteRemains(ctx)
	if err != nil {
		return err
	}
	s, err := t.shelve(ctx, t.guest, all)
	if err != nil {
		return err
	}
	retention, err := protect.ParseRetention(t.currentSettings().Keep)
	if err != nil {
		return err
	}
	var times []time.Time
	for _, c := range s.current {
		times = append(times, c.time)
	}
	var expired []point
	for _, i := range retention.Expired(times, t.Node.ClockIsSteady()) {
		if s.current[i].id != t.state().check.pinned {
			expired = append(expired, s.current[i])
		}
	}
	if expired, err = store.WithoutHeld(ctx, expired, func(c point) []store.Snapshot { return c.disks }); err != nil {
		return err
	}
	s.former = slices.DeleteFunc(s.former, func(f formerGuest) bool {
		age, _ := t.Node.SnapshotAge(t.ID, newest(f.copies).name)
		if age <= retention.AfterRemoval() {
			return false
		}
		expired = append(expired, f.copies...)
		t.service.Log.Info("the copies of a guest have expired", "event", "points-expired", "volume", t.Name, "guest", t.currentSettings().Name+"/"+t.guest, "name", f.Name)
		return true
	})
	if err := deletePoints(ctx, expired); err != nil {
		return err
	}
	s.current = slices.DeleteFunc(s.current, func(c point) bool { return hasPoint(expired, c.id) })
	t.shelf = s
	if err := t.noteShelf(ctx, t.guest, s); err != nil {
		return err
	}
	records, err := t.List(ctx, t.path(copiesDir, t.guest))
	kept := s.all()
	for _, f := range records {
		if err == nil && !hasPoint(kept, f.Name) && (hasPoint(expired, f.Name) || f.Age() > abandonedAfter && t.Node.ClockIsSteady()) {
			err = t.Remove(ctx, t.path(copiesDir, t.guest, f.Name))
		}
	}
	return err
}

// deleteRemains deletes the snapshots in other volumes that belong to no copy and to no plan. It returns the
// copies. It lists the plans first, because a plan is removed only after its copy exists.
func (t *transfer) deleteRemains(ctx context.Context) (copies []point, err error) {
	plans, err := t.List(ctx, t.incoming())
	if err != nil {
		return nil, err
	}
	all, err := t.pointsAndRemains(ctx, volume.CopyPrefix, t.guest)
	for _, c := range all {
		isPlanned := slices.ContainsFunc(plans, func(f store.File) bool { return f.Name == c.id })
		if !t.isRemainder(c) {
			copies = append(copies, c)
		} else if err == nil && !isPlanned && t.Node.WallClock().Sub(c.disks[0].Time()).Abs() > abandonedAfter && t.Node.ClockIsSteady() {
			err = deletePoints(ctx, []point{c})
		}
	}
	return copies, err
}

// retire makes the present copies those of a former guest, so that its successor's do not push them out.
func (t *transfer) retire(ctx context.Context) error {
	g := t.state()
	former := formerGuest{Name: nameOr(g.identity.Name, ""), Removed: cmp.Or(g.RemovedAt, t.Node.WallClock()), Copies: idsOf(t.current)}
	if err := t.Write(ctx, t.path(formerDir, t.guest), append(t.former, former)); err != nil {
		return err
	}
	return t.expire(ctx)
}
