package expiry

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"sync"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/local"
	"trinas/replica/volume"
)

// Nothing expires by its timestamp, because the clock may be wrong when it is set or when it is read.
// Each node counts for how long it has had a snapshot while the volume was in service, on its monotonic
// clock. That is never more than the real time, so a snapshot can only expire late.

const (
	// These end the names of the restore points that expire after a fixed time.
	UndoSuffix   = "-undo"
	ManualSuffix = "-manual"

	countEvery = 10 * time.Second
	// saveEvery bounds the time that a restart fails to count.
	saveEvery = time.Minute
)

// agesFile is the content of datadir.AgesFile.
type agesFile struct {
	Volumes map[volume.ID]map[string]time.Duration `json:"volumes"` // by the snapshot's name
}

type ages struct {
	mu sync.Mutex
	agesFile
	counted time.Duration // on the node's clock
	saved   time.Duration
	unsaved bool
}

// Start loads the ages, and counts them until the node closes. If the file is missing or damaged, they
// begin at zero. It also starts the recording of deletions for space.
func (x *Expirer) Start() {
	var stored agesFile
	raw, err := disk.ReadFile(x.Disk, datadir.AgesFile)
	valid := err == nil && !datadir.HasWrongChecksum(raw) && json.Unmarshal(raw, &stored) == nil
	x.ages.mu.Lock()
	if x.ages.counted = x.Clock(); valid {
		maps.Copy(x.ages.Volumes, stored.Volumes)
	}
	x.ages.mu.Unlock()
	x.Every(reportEvery, x.report)
	x.Every(countEvery, func(context.Context) {
		x.countAges()
		x.saveAges()
	})
}

// Age returns the age of a snapshot. It counts those with a fixed time from their arrival on this
// node, and others from the first call. known is false if this node has no replica of the volume.
func (x *Expirer) Age(id volume.ID, snapshot string) (age time.Duration, known bool) {
	if x.Replicas.OfVolume(id) == nil {
		return 0, false
	}
	x.ages.mu.Lock()
	defer x.ages.mu.Unlock()
	of := x.ages.of(id)
	if _, counting := of[snapshot]; !counting {
		of[snapshot] = x.ages.counted - x.Clock() // the next count adds the time since the last one
	}
	return max(0, of[snapshot]), true
}

// of needs mu.
func (a *ages) of(id volume.ID) map[string]time.Duration {
	if a.Volumes[id] == nil {
		a.Volumes[id] = map[string]time.Duration{}
	}
	return a.Volumes[id]
}

func (x *Expirer) countAges() {
	names := map[*local.Replica]map[string]bool{}
	for _, g := range x.Replicas.List() {
		if g.Volume != nil && g.Leader() != 0 {
			names[g] = g.Volume.SnapshotNames()
		}
	}
	state, now := x.Cluster.State(), x.Clock()
	a := &x.ages
	a.mu.Lock()
	defer a.mu.Unlock()
	span := min(now-a.counted, 2*countEvery) // a machine that was suspended had an outage
	a.counted = now
	for g, present := range names {
		of := a.of(volume.ID(g.ID))
		a.unsaved = a.unsaved || len(of) > 0
		maps.DeleteFunc(of, func(name string, _ time.Duration) bool { return !present[name] })
		for name := range present {
			if age, counting := of[name]; counting {
				of[name] = age + span
			} else if hasFixedTime(name) {
				of[name] = 0
			}
		}
	}
	maps.DeleteFunc(a.Volumes, func(id volume.ID, of map[string]time.Duration) bool {
		return len(of) == 0 || state.Format != 0 && state.VolumeByID(id) == nil
	})
}

func hasFixedTime(name string) bool {
	return strings.HasPrefix(name, volume.TrashPrefix) ||
		strings.HasPrefix(name, PointPrefix) && (strings.HasSuffix(name, UndoSuffix) || strings.HasSuffix(name, ManualSuffix))
}

func (x *Expirer) saveAges() {
	a := &x.ages
	a.mu.Lock()
	if !a.unsaved || x.Clock()-a.saved < saveEvery {
		a.mu.Unlock()
		return
	}
	raw, err := json.Marshal(a.agesFile)
	a.saved, a.unsaved = x.Clock(), false
	a.mu.Unlock()
	if err == nil {
		err = disk.ReplaceFile(x.Disk, datadir.AgesFile, datadir.AddChecksum(raw))
	}
	if err != nil {
		x.Log.Debug("cannot save the ages of snapshots, so they may expire later", "err", err)
	}
}
