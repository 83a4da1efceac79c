package protect

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
)

// lockedTooLong is how long Proxmox may lock a guest before its lack of points is a problem.
const lockedTooLong = time.Hour

// round is the state of one round of a volume.
type round struct {
	guestVolume
	inv      inventory
	guests   map[string]Guest
	failures map[string]string // by guest: why it got no point
	repeat   bool              // something is to be tried again soon

	lockedBefore, locked map[string]time.Time // see progress
}

// runRound reports whether it has done everything.
func (v guestVolume) runRound(ctx context.Context, p *progress) bool {
	limited, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	r := round{guestVolume: v, failures: map[string]string{}, lockedBefore: p.locked, locked: map[string]time.Time{}}
	described, err := r.run(limited)
	if p.locked = r.locked; ctx.Err() != nil || !v.Leads() {
		return false
	}
	if err != nil {
		v.log.Warn("the scheduled work for the trash and restore points has failed", "event", "point-failed", "volume", v.Name, "cause", err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	status := v.led[v.ID]
	if described != nil {
		status = *described
	}
	if status.Volume, status.Error = v.Name, ""; err != nil {
		status.Error = err.Error()
	}
	v.led[v.ID] = status
	return err == nil && !r.repeat
}

// run describes the volume after the round, if it got as far as taking the points.
func (r *round) run(ctx context.Context) (*control.VolumeProtection, error) {
	if r.node.Settings(r.ID) == nil { // it has no trash and no schedule, but may have points
		if points, err := r.Snapshots(ctx, replica.PointPrefix); err != nil || len(points) == 0 {
			return nil, err
		}
	}
	if err := r.findGuests(ctx); err != nil {
		return nil, err
	}
	_, holders, err := r.findHolders(ctx)
	if err == nil {
		err = r.takeDuePoints(ctx, holders)
	}
	if err != nil {
		return nil, err
	}
	h, holders, err := r.findHolders(ctx)
	if err != nil {
		return nil, err
	}
	for i := 0; i < len(holders) && err == nil; i++ {
		err = r.prune(ctx, &holders[i])
	}
	if err == nil {
		err = r.deleteRemains(ctx, h)
	}
	if err == nil {
		err = r.updateRecords(ctx, h)
	}
	for _, g := range holders {
		if err == nil {
			err = r.remember(ctx, g)
		}
	}
	return new(r.describe(r.inv, holders, r.failures, listing{})), err
}

func (r *round) findGuests(ctx context.Context) (err error) {
	if r.inv, err = r.readInventory(""); err == nil {
		r.guests, err = r.guestVolume.guests(ctx, r.inv)
	}
	return err
}

func (r *round) findHolders(ctx context.Context) (h history, holders []holder, err error) {
	if h, err = r.history(ctx, r.guestVolume); err == nil {
		holders, err = r.holders(ctx, r.inv, r.guests, h)
	}
	return h, holders, err
}

// isDestroyed is false while Proxmox is not running, because every guest then seems to be.
func (r *round) isDestroyed(g holder) bool {
	return g.former && (g.Config == nil || len(r.inv.configs) > 0 || r.proxmox.Present())
}

// prune deletes a holder's expired points.
func (r *round) prune(ctx context.Context, g *holder) error {
	age := func(p point) time.Duration {
		age, _ := r.node.SnapshotAge(r.ID, p.ID)
		return age
	}
	expired := slices.DeleteFunc(slices.Clone(g.points), func(p point) bool { return p.lifetime() == 0 || p.home.ID != r.ID || age(p) <= p.lifetime() })
	ended := r.isDestroyed(*g)
	if !g.isAway(r.ID) {
		expired = append(expired, g.expiredPoints(ended, r.node.ClockIsSteady(), age)...)
	}
	expired, err := store.WithoutHeld(ctx, expired, func(p point) []store.Snapshot { return p.disks })
	if err != nil {
		return err
	}
	if err := deletePoints(ctx, expired); err != nil {
		return err
	}
	if ended && len(expired) > 0 && len(expired) == len(g.points) {
		r.log.Info("the restore points of a guest have expired", "event", "points-expired", "volume", r.Name, "guest", g.ID, "name", g.name())
	}
	g.points = slices.DeleteFunc(slices.Clone(g.points), func(p point) bool {
		return slices.ContainsFunc(expired, func(e point) bool { return e.ID == p.ID })
	})
	return nil
}

// expiredPoints returns the scheduled points that are no longer kept. ended means that the guest was destroyed.
// age is replica.Node.SnapshotAge, and steady is replica.Node.ClockIsSteady.
func (g holder) expiredPoints(ended, steady bool, age func(point) time.Duration) (expired []point) {
	points := g.scheduled()
	if g.schedule == nil || len(points) == 0 {
		return nil
	}
	if ended && g.orphaned() && age(points[len(points)-1]) > g.schedule.afterRemoval() {
		return points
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

// deleteRemains deletes the volume's snapshots of points that are not whole. A new one may still be completed.
func (r *round) deleteRemains(ctx context.Context, h history) error {
	for _, p := range h.remains {
		own := slices.DeleteFunc(slices.Clone(p.disks), func(s store.Snapshot) bool { return s.In.ID != r.ID })
		if len(own) == 0 {
			continue
		}
		if age, _ := r.node.SnapshotAge(r.ID, p.ID); age < remainsTime {
			continue
		}
		if !r.coversAllVolumes(ctx, h) {
			return nil
		}
		if err := store.DeleteSnapshots(ctx, own...); err != nil {
			return err
		}
		r.log.Info("the rest of an incomplete restore point was deleted", "event", "snapshot-deleted", "volume", r.Name, "guest", p.guest, "snapshot", p.ID)
	}
	return nil
}

// coversAllVolumes is false if a volume has not answered, or if this node did not know of it yet. It may have
// the rest of a point.
func (s *Service) coversAllVolumes(ctx context.Context, h history) bool {
	ctx, cancel := context.WithTimeout(ctx, store.OtherWait)
	defer cancel()
	return len(h.unknown) == 0 && s.node.CatchUp(ctx) == nil &&
		!slices.ContainsFunc(s.client.Volumes(), func(v store.Volume) bool { return h.order[v.ID] == nil })
}

// remember stores what cannot be found out later: whose exception it is, and when a guest was destroyed.
func (r *round) remember(ctx context.Context, g holder) error {
	switch {
	case !g.former && g.excepted && !g.moved:
		return r.bindException(ctx, g.Guest)
	case !r.isDestroyed(g) || len(g.points) == 0:
		return nil
	}
	file := removalOf(g.newest().ID)
	if attr, err := r.Find(ctx, file); err != nil || attr.SizeBytes > 0 {
		return err
	}
	return r.Write(ctx, file, cmp.Or(g.removedAt, r.node.WallClock()))
}

// takeDuePoints takes a point of each guest that has none in the current interval. Nothing locks the
// guests, so it then discards the points of those whose disks have changed meanwhile.
func (r *round) takeDuePoints(ctx context.Context, holders []holder) error {
	taken := map[string]point{}
	for _, g := range holders {
		id, s, points := g.ID, g.schedule, g.scheduled()
		switch {
		case s == nil || g.former || g.moved || g.isAway(r.ID):
			continue
		case len(points) > 0 && s.slot(points[len(points)-1].Time) == s.slot(r.node.WallClock()):
			continue
		case g.Changing():
			if r.locked[id], r.repeat = cmp.Or(r.lockedBefore[id], time.Now()), true; time.Since(r.locked[id]) > lockedTooLong {
				r.failures[id] = fmt.Sprintf("Proxmox has locked it (%s) for over an hour: wait for that task, or run qm unlock or pct unlock", g.lock)
			}
			continue
		case g.Unprotected != "":
			r.repeat = r.repeat || g.incomplete && len(g.lacking) == 0 // another volume does not answer
			continue
		}
		p, err := r.takeScheduled(ctx, g)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case err != nil:
			r.failures[id], r.repeat = err.Error(), true
			r.log.Warn("a restore point could not be taken", "event", "point-failed", "volume", r.Name, "guest", id, "cause", err)
		default:
			taken[id] = p
		}
	}
	if len(taken) == 0 {
		return nil
	}
	before := r.guests
	if err := r.findGuests(ctx); err != nil {
		return err
	}
	for id, p := range taken {
		// A guest that was destroyed meanwhile keeps its point: each snapshot was of a file that existed.
		now, exists := r.guests[id]
		if exists && !now.incomplete && (now.Changing() || now.Unprotected != "" || !now.hasSameDisks(before[id])) {
			if err := deletePoints(ctx, []point{p}); err != nil {
				return err
			}
			r.repeat = true
		}
	}
	return nil
}

func (r *round) takeScheduled(ctx context.Context, g holder) (p point, err error) {
	g.Guest = r.withoutStandalone(g.Guest)
	if err := r.checkCapacity(ctx, g.Guest); err != nil {
		return p, err
	}
	return r.takePoint(ctx, g.Guest, g.tag, "")
}

func (r *round) updateRecords(ctx context.Context, h history) error {
	records, err := r.List(ctx, recordDir)
	if err != nil {
		return err
	}
	saved, err := r.savedConfigs(ctx, records, "")
	if err == nil && r.node.TrashTime(r.ID) > 0 {
		saved, err = r.saveConfigs(ctx, r.guests, saved)
	}
	if err != nil {
		return err
	}
	return r.pruneRecords(ctx, records, saved, h)
}
