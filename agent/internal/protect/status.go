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
	"trinas/replica"
)

const (
	// overdueGrace is how long a point may be late, after a whole interval was missed.
	overdueGrace = 5 * time.Minute

	// A surge is a point before which a guest wrote half as much as its disks held, at least
	// surgeBytes, and surgeFactor times its median. Ransomware does that.
	surgeBytes  = 1 << 30
	surgeFactor = 4
	surgeShown  = day

	maxNamed = 8 // guests in one problem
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
	for _, each := range s.volumeNames(name) {
		status, err := s.protectionOf(ctx, each, inv, points)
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

func (s *Service) protectionOf(ctx context.Context, name string, inv inventory, points bool) (status control.VolumeProtection, err error) {
	v, err := s.open(ctx, name)
	if err != nil {
		return status, err
	}
	guests, err := v.guests(ctx, inv)
	if err != nil {
		return status, err
	}
	h, err := v.history(ctx)
	maps.DeleteFunc(h.points, func(id string, _ []point) bool { return inv.only != "" && id != inv.only })
	return v.describe(s.node.Settings(v.ID), guests, h, nil, points), err
}

// describe lists the guests that exist or have points. failures has the errors of the last round.
func (v guestVolume) describe(settings map[string]string, guests map[string]Guest, h history, failures map[string]string, points bool) control.VolumeProtection {
	out := control.VolumeProtection{Volume: v.Name, TrashSec: int64(v.node.TrashTime(v.ID) / time.Second), Schedule: scheduleOf(settings, "").describe(),
		WhenFull: cmp.Or(settings[replica.WhenFullSetting], whenFullDelete), Guests: []control.GuestProtection{}}
	ids := slices.Concat(slices.Collect(maps.Keys(guests)), slices.Collect(maps.Keys(h.points)))
	slices.SortFunc(ids, CompareGuests)
	for _, id := range slices.Compact(ids) {
		g, s, scheduled := guests[id], scheduleOf(settings, id), h.scheduled(id)
		status := control.GuestProtection{Guest: id, Removed: len(g.attached()) == 0, PointCount: len(h.points[id])}
		if status.Removed && status.PointCount == 0 {
			continue
		}
		if g.Config != nil {
			status.Name = g.Config.Name()
		}
		if len(scheduled) > 0 {
			status.NewestPoint = scheduled[len(scheduled)-1].Time
		}
		if s != nil && !status.Removed {
			status.Schedule, status.Surge = s.describe(), findSurge(scheduled, s)
			if !g.Changing() {
				status.Unprotected = cmp.Or(g.Unprotected, failures[id])
			}
			status.Overdue = isOverdue(status)
		}
		for _, p := range h.points[id] {
			if points {
				status.Points = append(status.Points, p.Point)
			}
		}
		out.Guests = append(out.Guests, status)
	}
	return out
}

func isOverdue(g control.GuestProtection) bool {
	return g.Schedule != nil && !g.NewestPoint.IsZero() && time.Since(g.NewestPoint) > 2*time.Duration(g.Schedule.EverySec)*time.Second+overdueGrace
}

// findSurge returns the time of the first recent surge, or zero. Only points that directly follow
// another one count, because the others include the writes of deleted points.
func findSurge(points []point, s *schedule) time.Time {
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
		if points[i].WrittenBytes >= least && time.Since(points[i].Time) < surgeShown {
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

// Problems returns the reasons for trinas health that lie in those volumes' points. It never waits.
func (s *Service) Problems() (problems []replica.Problem) {
	for _, v := range s.Led() {
		add := func(check, next, what string, has func(control.GuestProtection) bool) {
			guests := slices.DeleteFunc(slices.Clone(v.Guests), func(g control.GuestProtection) bool { return !has(g) })
			if len(guests) == 0 {
				return
			}
			var ids []string
			for _, g := range guests {
				ids = append(ids, g.Guest)
			}
			if what = fmt.Sprintf("volume %s: %s: %s", v.Volume, what, NameGuests(ids)); check == "guest-unprotected" {
				what += fmt.Sprintf(" (%s: %s)", guests[0].Guest, guests[0].Unprotected)
			}
			problems = append(problems, replica.Problem{Severity: replica.Warning, Check: check, Text: what, Next: next})
		}
		add("guest-unprotected", fmt.Sprintf("see trinas points, and fix the cause; or trinas protect %s --guest NUMBER --off", v.Volume),
			"guests get no restore points", func(g control.GuestProtection) bool { return g.Unprotected != "" })
		add("point-overdue", cmp.Or(v.Error, "see trinas events, and whether Proxmox has locked them"),
			"the restore points of guests are overdue", func(g control.GuestProtection) bool { return g.Unprotected == "" && isOverdue(g) })
		add("write-surge", "check them for ransomware; trinas points NUMBER shows the last point before the surge",
			"guests have rewritten much of their disks within the last day", func(g control.GuestProtection) bool { return !g.Surge.IsZero() })
		if v.Error != "" && v.Guests == nil {
			problems = append(problems, replica.Problem{Severity: replica.Warning, Check: "point-overdue", Next: v.Error,
				Text: fmt.Sprintf("volume %s: no restore points can be taken, and no configurations can be saved for the trash", v.Volume)})
		}
	}
	return problems
}

// NameGuests lists the first few of some guests' numbers.
func NameGuests(guests []string) string {
	ids := guests[:min(len(guests), maxNamed)]
	if more := len(guests) - len(ids); more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(ids, ", "), more)
	}
	return strings.Join(ids, ", ")
}
