package protect

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/replica"
	"trinas/replica/volume"
)

// Each volume's primary works in rounds. A round depends only on what the volume holds, so a new
// primary continues where the last one stopped.

const (
	tickEvery      = 5 * time.Second
	inventoryEvery = 30 * time.Second // how often Proxmox's configurations are compared
	retryAfter     = time.Minute      // for a round that has left something undone
	idleRoundEvery = 10 * time.Minute
	roundLimit     = 5 * time.Minute
)

// progress is what the last round of a volume has seen.
type progress struct {
	began, next time.Time
	settings    map[string]string
	inventory   inventory
}

// Run does the scheduled work for the volumes that this node leads, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	rounds := map[volume.ID]progress{}
	var inv inventory
	var read time.Time
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		volumes := s.ledVolumes()
		if len(volumes) > 0 && time.Since(read) >= inventoryEvery {
			if now, err := s.readInventory(""); err == nil { // otherwise the next round reports it
				inv = now
			}
			read = time.Now()
		}
		last := rounds
		rounds = map[volume.ID]progress{}
		for _, v := range volumes {
			p := last[v.ID]
			if settings := s.node.Settings(v.ID); p.due(settings, inv) {
				p = progress{began: time.Now(), next: time.Now().Add(idleRoundEvery), settings: settings, inventory: inv}
				if !v.runRound(ctx, settings) {
					p.next = time.Now().Add(retryAfter)
				}
			}
			rounds[v.ID] = p
		}
		s.mu.Lock()
		maps.DeleteFunc(s.led, func(id volume.ID, _ control.VolumeProtection) bool { return rounds[id].began.IsZero() })
		s.mu.Unlock()
	}
}

// ledVolumes returns the volumes that this node leads, and that may have points or trash.
func (s *Service) ledVolumes() (volumes []guestVolume) {
	for _, v := range s.client.Volumes() {
		if v.Leads() && s.node.Settings(v.ID) != nil {
			volumes = append(volumes, guestVolume{s, v})
		}
	}
	return volumes
}

func (p progress) due(settings map[string]string, inv inventory) bool {
	now := time.Now()
	for key, value := range settings {
		if s := decodeSchedule(value); strings.HasPrefix(key, scheduleSetting) && s != nil && s.slot(now) != s.slot(p.began) {
			return true
		}
	}
	return !now.Before(p.next) || !maps.Equal(settings, p.settings) || !reflect.DeepEqual(inv, p.inventory)
}

// round is the state of one round of a volume.
type round struct {
	guestVolume
	settings map[string]string
	guests   map[string]Guest
	failures map[string]string // by guest: why it got no point
	repeat   bool              // something is to be tried again soon
}

// runRound reports whether it has done everything.
func (v guestVolume) runRound(ctx context.Context, settings map[string]string) bool {
	limited, cancel := context.WithTimeout(ctx, roundLimit)
	defer cancel()
	r := round{guestVolume: v, settings: settings, failures: map[string]string{}}
	h, err := r.run(limited)
	if ctx.Err() != nil || !v.Leads() {
		return false
	}
	if err != nil {
		v.log.Warn("the scheduled work for the trash and restore points has failed", "event", "point-failed", "volume", v.Name, "cause", err)
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	status := v.led[v.ID]
	if h.points != nil {
		status = v.describe(settings, r.guests, h, r.failures, false)
	}
	if status.Volume, status.Error = v.Name, ""; err != nil {
		status.Error = err.Error()
	}
	v.led[v.ID] = status
	return err == nil && !r.repeat
}

// run returns the history after the round, if it got as far as taking the points.
func (r *round) run(ctx context.Context) (h history, err error) {
	if err := r.findGuests(ctx); err != nil {
		return h, err
	}
	before, err := r.history(ctx)
	if err != nil {
		return h, err
	}
	if err := r.takeDuePoints(ctx, before); err != nil {
		return h, err
	}
	if h, err = r.history(ctx); err != nil {
		return history{}, err
	}
	for id, points := range h.points {
		_, exists := r.guests[id]
		expired := h.expiredPoints(id, scheduleOf(r.settings, id), exists, time.Now())
		if err := r.deletePoints(ctx, expired); err != nil {
			return h, err
		}
		h.points[id] = slices.DeleteFunc(points, func(p point) bool {
			return slices.ContainsFunc(expired, func(e point) bool { return e.ID == p.ID })
		})
	}
	return h, r.updateRecords(ctx, h)
}

func (r *round) findGuests(ctx context.Context) error {
	inv, err := r.readInventory("")
	if err == nil {
		r.guests, err = r.guestVolume.guests(ctx, inv)
	}
	return err
}

// takeDuePoints takes a point of each guest that has none in the current interval. Nothing locks the
// guests, so it then discards the points of those whose disks have changed meanwhile.
func (r *round) takeDuePoints(ctx context.Context, h history) error {
	taken := map[string]point{}
	for _, id := range slices.SortedFunc(maps.Keys(r.guests), CompareGuests) {
		g, s, points := r.guests[id], scheduleOf(r.settings, id), h.scheduled(id)
		if s == nil || len(g.attached()) == 0 || len(points) > 0 && s.slot(points[len(points)-1].Time) == s.slot(time.Now()) {
			continue
		}
		if g.Changing() || g.Unprotected != "" {
			r.repeat = r.repeat || g.Changing()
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
		if exists && !now.incomplete && (now.Changing() || now.Unprotected != "" || !slices.Equal(now.attached(), before[id].attached())) {
			if err := r.deletePoints(ctx, []point{p}); err != nil {
				return err
			}
			r.repeat = true
		}
	}
	return nil
}

func (r *round) takeScheduled(ctx context.Context, g Guest) (p point, err error) {
	if r.node.RefusesPoints(r.ID) {
		return p, errors.New("the volume has less than 15 % free space")
	}
	for _, d := range g.attached() {
		if r.node.Depth(r.ID, d.File) >= maxDepth {
			return p, fmt.Errorf("%s has too many snapshots, or deleted ones that are still being merged", d.Path)
		}
	}
	p.ID, err = r.takePoint(ctx, g, false)
	for _, d := range g.attached() {
		p.disks = append(p.disks, replica.Snapshot{Name: p.ID, File: d.File, Gen: d.Gen})
	}
	return p, err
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
