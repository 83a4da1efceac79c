package protect

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/store"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// Each volume's primary works in rounds. A round depends only on what the volume holds, so a new
// primary continues where the last one stopped.

const (
	tickEvery      = 5 * time.Second
	inventoryEvery = 30 * time.Second // how often Proxmox's configurations and the guests' directories are compared
	retryAfter     = time.Minute      // for a round that has left something undone
	idleRoundEvery = 10 * time.Minute
	roundLimit     = 5 * time.Minute
)

// progress is what the last round of a volume has seen.
type progress struct {
	began, next time.Time // on the monotonic clock
	settings    map[volume.ID]map[string]string
	inventory   inventory
	directories directoryTimes
	wall        time.Time            // the node's wall clock at began
	locked      map[string]time.Time // by guest: since when a lock has kept it from getting a point
}

// directoryTimes has the change times of the guests' directories, by volume and name. They show that a disk was
// replaced by another of the same name, which no configuration does.
type directoryTimes map[volume.ID]map[string]int64

// readDirectoryTimes reads the volumes with a trash, all at once, so that those that do not answer share one
// wait. They keep their last times.
func (s *Service) readDirectoryTimes(ctx context.Context, last directoryTimes) directoryTimes {
	volumes := slices.DeleteFunc(s.client.Volumes(), func(v store.Volume) bool { return s.node.TrashTime(v.ID) == 0 })
	times := make([]map[string]int64, len(volumes))
	var reading sync.WaitGroup
	for i, v := range volumes {
		reading.Go(func() {
			var err error
			if times[i], err = listDirectoryTimes(ctx, v); err != nil {
				times[i] = last[v.ID]
			}
		})
	}
	reading.Wait()
	all := directoryTimes{}
	for i, v := range volumes {
		all[v.ID] = times[i]
	}
	return all
}

func listDirectoryTimes(ctx context.Context, v store.Volume) (map[string]int64, error) {
	times := map[string]int64{}
	return times, v.Briefly(ctx, func(ctx context.Context) error {
		dirs, err := v.List(ctx, image.Folder)
		for _, d := range dirs {
			if d.Type == volume.Directory {
				times[d.Name] = d.Ctime
			}
		}
		return err
	})
}

// Run does the scheduled work for the volumes that this node leads, until ctx ends.
func (s *Service) Run(ctx context.Context) {
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	rounds := map[volume.ID]progress{}
	var inv inventory
	var dirs directoryTimes
	var read time.Time
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		s.watchTestCopy()
		volumes := s.ledVolumes()
		if len(volumes) > 0 && time.Since(read) >= inventoryEvery {
			// The directories come first: if they show a restore, the configurations show its lock or its end.
			if s.proxmox.Present() {
				dirs = s.readDirectoryTimes(ctx, dirs)
			}
			if now, err := s.readInventory(""); err == nil { // otherwise the next round reports it
				inv = now
			}
			read = time.Now()
		}
		last := rounds
		rounds = map[volume.ID]progress{}
		for _, v := range volumes {
			p := last[v.ID]
			if settings := s.allSettings(); p.due(v.ID, s.node.WallClock(), settings, inv, dirs) {
				p = progress{began: time.Now(), next: time.Now().Add(idleRoundEvery), settings: settings, inventory: inv,
					directories: dirs, wall: s.node.WallClock(), locked: p.locked}
				if !v.runRound(ctx, &p) {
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

// ledVolumes returns the volumes that this node leads.
func (s *Service) ledVolumes() (volumes []guestVolume) {
	for _, v := range s.client.Volumes() {
		if v.Leads() {
			volumes = append(volumes, guestVolume{s, v})
		}
	}
	return volumes
}

// allSettings returns the settings of all volumes, because a guest may follow the schedule of any of them.
func (s *Service) allSettings() map[volume.ID]map[string]string {
	all := map[volume.ID]map[string]string{}
	for _, v := range s.client.Volumes() {
		all[v.ID] = s.node.Settings(v.ID)
	}
	return all
}

func (p progress) due(id volume.ID, wall time.Time, settings map[volume.ID]map[string]string, inv inventory, dirs directoryTimes) bool {
	for key, value := range settings[id] {
		isSchedule := key == cluster.PointsSetting || strings.HasPrefix(key, cluster.PointsPrefix)
		if s := decodeSchedule(value); isSchedule && s != nil && s.slot(wall) != s.slot(p.wall) {
			return true
		}
	}
	return !time.Now().Before(p.next) || !maps.EqualFunc(settings, p.settings, maps.Equal) ||
		!inv.equals(p.inventory) || !maps.EqualFunc(dirs, p.directories, maps.Equal)
}
