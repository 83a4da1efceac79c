package protect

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
	"trinas/agent/internal/problem"
	"trinas/replica"
	"trinas/replica/cluster"
)

const (
	// overdueGrace is how long a point may be late, after a whole interval was missed.
	overdueGrace = 5 * time.Minute

	// A surge is a point before which a guest wrote half as much as its disks held, at least
	// surgeBytes, and surgeFactor times its median. Ransomware does that.
	surgeBytes  = 1 << 30
	surgeFactor = 4
	surgeShown  = day
)

// Protection implements control.Protector.
func (s *Service) Protection(ctx context.Context, name, guest string, points bool) (control.Protection, error) {
	out := control.Protection{Volumes: []control.VolumeProtection{}}
	if err := CheckGuest(guest, true); err != nil {
		return out, err
	}
	inv, err := s.readInventory(guest)
	if err != nil {
		return out, err
	}
	var opened []guestVolume
	failures := map[string]error{}
	for _, each := range s.volumeNames(name) {
		v, err := s.open(ctx, each)
		if failures[each] = err; err == nil {
			opened = append(opened, v)
		}
	}
	h, err := s.history(ctx, opened...)
	for _, each := range s.volumeNames(name) {
		status, err := control.VolumeProtection{}, cmp.Or(failures[each], err)
		if at := slices.IndexFunc(opened, func(v guestVolume) bool { return v.Name == each }); at >= 0 && err == nil {
			status, err = opened[at].protection(ctx, inv, h, listing{points: points, alone: name != ""})
		}
		if err != nil && (name != "" || errors.Is(err, replica.ErrWitness)) {
			return out, err
		}
		if err != nil {
			status = control.VolumeProtection{Volume: each, Guests: []control.GuestProtection{}, Error: err.Error()}
		}
		out.Volumes = append(out.Volumes, status)
	}
	return out, nil
}

// listing says what the description of a volume has.
type listing struct {
	points bool // the points themselves
	// alone adds the guests that follow the schedule of another volume. Otherwise only that one lists them.
	alone bool
}

func (v guestVolume) protection(ctx context.Context, inv inventory, h history, list listing) (status control.VolumeProtection, err error) {
	guests, err := v.guests(ctx, inv)
	if err != nil {
		return status, err
	}
	holders, err := v.holders(ctx, inv, guests, h)
	return v.describe(inv, holders, nil, list), err
}

// describe lists the guests that exist or have points. failures has the errors of the last round.
func (v guestVolume) describe(inv inventory, holders []holder, failures map[string]string, list listing) control.VolumeProtection {
	settings := v.node.Settings(v.ID)
	out := control.VolumeProtection{Volume: v.Name, TrashSec: int64(v.node.TrashTime(v.ID) / time.Second), Schedule: decodeSchedule(settings[cluster.PointsSetting]).describe(),
		WhenFull: cmp.Or(settings[cluster.WhenFullSetting], whenFullDelete), Guests: []control.GuestProtection{}}
	for _, id := range slices.Sorted(maps.Keys(inv.storages)) {
		if s := inv.storages[id]; s.in.ID == v.ID && out.TrashSec > 0 && !strings.HasPrefix(s.Dir("images")+"/", "images/") {
			out.WithoutTrash = append(out.WithoutTrash, id)
		}
	}
	used := map[string]bool{}
	for _, g := range holders {
		used[g.ID] = g.excepted && !g.former
		if g.isAway(v.ID) && !list.alone || len(g.points) == 0 && (g.former || g.moved && (!g.excepted || g.schedule == nil)) {
			continue
		}
		if last := len(out.Guests) - 1; last >= 0 && out.Guests[last].Guest == g.ID {
			out.Former, out.Guests = append(out.Former, out.Guests[last]), out.Guests[:last]
		}
		out.Guests = append(out.Guests, v.describeGuest(inv, g, failures[g.ID], list.points))
	}
	out.UnusedExceptions = slices.DeleteFunc(exceptions(settings), func(id string) bool { return used[id] || inv.only != "" && id != inv.only })
	slices.SortFunc(out.UnusedExceptions, CompareGuests)
	return out
}

func (v guestVolume) describeGuest(inv inventory, g holder, failure string, points bool) control.GuestProtection {
	status := control.GuestProtection{Guest: g.ID, Removed: g.former, RemovedAt: g.removedAt, Moved: g.moved, PointCount: len(g.points),
		LastTest: v.lastTestOf(g), LeftOut: g.LeftOut}
	for _, id := range g.Volumes {
		if in, _ := v.ByID(id); len(g.Volumes) > 1 {
			status.Volumes = append(status.Volumes, in.Name)
		}
	}
	if g.Config != nil {
		status.Name = g.Config.Name()
	}
	scheduled := g.scheduled()
	if len(scheduled) > 0 {
		status.NewestPoint = scheduled[len(scheduled)-1].Time
	}
	for _, p := range g.points {
		if p.Manual {
			status.NewestManualPoint = p.Time
		}
		if points {
			p.Expires = v.expiryOfPoint(p)
			status.Points = append(status.Points, p.Point)
		}
	}
	if g.schedule == nil || g.former || g.moved && g.isAway(v.ID) {
		return status
	}
	now := v.node.WallClock()
	status.Schedule, status.Surge = g.schedule.describe(), findSurge(scheduled, g.schedule, now)
	switch {
	case g.Changing():
		status.Lock, status.Unprotected = g.lock, failure
	case g.moved:
		status.Unprotected = inv.whyMoved(g.Guest, v.ID)
	default:
		status.Unprotected = cmp.Or(g.Unprotected, failure)
	}
	status.Overdue = isOverdue(status, now)
	return status
}

// expiryOfPoint returns zero for a point that its schedule keeps.
func (s *Service) expiryOfPoint(p point) time.Time {
	if p.lifetime() == 0 {
		return time.Time{}
	}
	return s.expiryOf(p.home.ID, p.ID, p.Time, p.lifetime())
}

// isOverdue also holds for a point from the future. The first round after the clock's correction takes
// a new one.
func isOverdue(g control.GuestProtection, now time.Time) bool {
	return g.Schedule != nil && !g.NewestPoint.IsZero() && now.Sub(g.NewestPoint).Abs() > 2*time.Duration(g.Schedule.EverySec)*time.Second+overdueGrace
}

// findSurge returns the time of the first recent surge, or zero. Only points that directly follow
// another one count, because the others include the writes of deleted points.
func findSurge(points []point, s *schedule, now time.Time) time.Time {
	var steps []int
	var written []uint64
	for i := 1; i < len(points); i++ {
		if s.slot(points[i].Time)-s.slot(points[i-1].Time) == 1 {
			steps, written = append(steps, i), append(written, points[i].WrittenBytes)
		}
	}
	slices.Sort(written)
	for _, i := range steps {
		least := max(surgeBytes, points[i-1].DataBytes/2, surgeFactor*written[(len(written)-1)/2])
		if points[i].WrittenBytes >= least && now.Sub(points[i].Time).Abs() < surgeShown {
			return points[i].Time
		}
	}
	return time.Time{}
}

// Led returns the state of the volumes that this node leads, as of their last round. It never waits.
func (s *Service) Led() []control.VolumeProtection {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.led), func(a, b control.VolumeProtection) int { return cmp.Compare(a.Volume, b.Volume) })
}

// Problems returns the reasons for trinas health that lie in those volumes' points, and in this node's
// restore tests. It never waits.
func (s *Service) Problems() (problems []replica.Problem) {
	for _, v := range s.Led() {
		object := replica.ProblemObject{Volume: v.Volume}
		add := func(kind problem.Kind, next, what string, has func(control.GuestProtection) bool) {
			guests := slices.DeleteFunc(slices.Clone(v.Guests), func(g control.GuestProtection) bool { return !has(g) })
			if len(guests) == 0 {
				return
			}
			var ids []string
			for _, g := range guests {
				ids = append(ids, g.Guest)
			}
			if what = fmt.Sprintf("volume %s: %s: %s", v.Volume, what, problem.NameGuests(ids)); kind == problem.GuestUnprotected {
				what += fmt.Sprintf(" (%s: %s)", guests[0].Guest, guests[0].Unprotected)
			}
			problems = append(problems, problem.OfGuests(ids, kind.Problem(object, next, "%s", what)))
		}
		add(problem.GuestUnprotected, fmt.Sprintf("see trinas points, and fix the cause; or trinas protect %s --guest NUMBER --off", v.Volume),
			"guests get no restore points", func(g control.GuestProtection) bool { return g.Unprotected != "" })
		add(problem.PointOverdue, cmp.Or(v.Error, "see trinas events, and whether Proxmox has locked them"),
			"the restore points of guests are overdue", func(g control.GuestProtection) bool { return g.Unprotected == "" && isOverdue(g, s.node.WallClock()) })
		add(problem.TestFailed, "trinas points shows the cause; repair the guest, and repeat trinas points test NUMBER after its next point",
			"guests have failed their restore tests", func(g control.GuestProtection) bool { return !g.Removed && g.LastTest.Result == control.TestFailed })
		add(problem.GuestUntested, "trinas points shows the cause; remove it or choose another node, and repeat trinas points test NUMBER",
			"the restores of guests could not be tested", func(g control.GuestProtection) bool { return !g.Removed && g.LastTest.Result == control.TestUntested })
		add(problem.WriteSurge, "check them for ransomware; trinas points NUMBER shows the last point before the surge",
			"guests have rewritten much of their disks within the last day", func(g control.GuestProtection) bool { return !g.Surge.IsZero() })
		if ids := v.UnusedExceptions; len(ids) > 0 {
			problems = append(problems, problem.OfGuests(ids, problem.ExceptionUnused.Problem(object,
				fmt.Sprintf("end each with trinas protect %s --guest NUMBER --inherit, or set it again for the new guest", v.Volume),
				"volume %s: exceptions name guests that do not exist, or no longer have that number: %s", v.Volume, problem.NameGuests(ids))))
		}
		if len(v.WithoutTrash) > 0 {
			problems = append(problems, problem.TrashBypassed.Problem(object,
				fmt.Sprintf("move its disks to a storage without that option, and remove it; or accept this with trinas volume set %s --trash off", v.Volume),
				"volume %s: removed disks of storage %s skip the trash, because content-dirs puts them outside images/", v.Volume, strings.Join(v.WithoutTrash, ", ")))
		}
		if v.Error != "" && v.Guests == nil {
			problems = append(problems, problem.PointOverdue.Problem(object, v.Error,
				"volume %s: no restore points can be taken, and no configurations can be saved for the trash", v.Volume))
		}
	}
	return append(problems, testCopyProblems(s.node.Name(), s.testCopy.Load(), s.node.WallClock())...)
}
