// Package lastquorum records when this node was last in contact with the majority of each group.
// That time is needed once the majority is lost, so it is saved when a primary is lost, and
// periodically.
//
// AtLeast must never return a time that is too late. Floor 3.
package lastquorum

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/volume"
)

// saveEvery is how often the times are saved. A saved time can be too early by that much.
const saveEvery = 10 * time.Minute

// Times holds the time of the last contact with each group's majority, in nanoseconds
// since 1970. It uses the wall clock, because the times are displayed and compared between nodes.
type Times struct {
	*env.Env
	cluster  *catalog.Catalog
	election time.Duration

	mu    sync.Mutex
	at    map[uint64]int64
	lost  []uint64 // groups without a primary at the last check
	saved time.Time
	kept  int64 // the cluster group's value in at, as last saved
}

// Open loads the times that earlier runs saved. If the file is missing or invalid, they are unknown.
// election is the election timeout.
func Open(e *env.Env, c *catalog.Catalog, election time.Duration) *Times {
	at := map[uint64]int64{}
	if raw, err := disk.ReadFile(e.Disk, datadir.LastQuorumFile); err == nil && json.Unmarshal(raw, &at) != nil {
		at = map[uint64]int64{}
	}
	return &Times{Env: e, cluster: c, election: election, at: at, saved: time.Now(), kept: at[cluster.Group]}
}

// Note records the current time for the groups in led. They have a primary, and a primary is in
// contact with a majority. lost lists this node's other groups. Call it a few times a second.
func (t *Times) Note(led, lost []uint64) {
	now := time.Now()
	t.mu.Lock()
	for _, id := range led {
		t.at[id] = now.UnixNano()
	}
	newlyLost := slices.ContainsFunc(lost, func(id uint64) bool {
		return !slices.Contains(t.lost, id) && t.at[id] > t.saved.UnixNano()
	})
	t.lost = lost
	due := newlyLost || now.Sub(t.saved) >= saveEvery
	t.mu.Unlock()
	if due {
		t.Save()
	}
}

// Save writes the times to disk. A failure is tolerated, because a time that is too early
// does little harm.
func (t *Times) Save() {
	s := t.cluster.State()
	t.mu.Lock()
	maps.DeleteFunc(t.at, func(id uint64, _ int64) bool {
		return id != cluster.Group && s.Format != 0 && s.VolumeByID(volume.ID(id)) == nil
	})
	raw, err := json.Marshal(t.at)
	t.saved, t.kept = time.Now(), t.at[cluster.Group]
	t.mu.Unlock()
	if err == nil {
		err = disk.ReplaceFile(t.Disk, datadir.LastQuorumFile, raw)
	}
	if err != nil {
		t.Log.Debug("cannot save the time of the last contact with a majority", "err", err)
	}
}

// HadMajorityAfter reports whether this node has been in contact with a majority of the nodes after the
// given time. If so, it saves that fact for later runs.
func (t *Times) HadMajorityAfter(after int64) bool {
	t.mu.Lock()
	was, save := t.at[cluster.Group] > after, t.kept <= after
	t.mu.Unlock()
	if was && save {
		t.Save()
	}
	return was
}

// Adopt records a contact with a majority of the nodes at the given time. The contact is indirect:
// it was reported by nodes that this node was with.
func (t *Times) Adopt(at int64) {
	t.mu.Lock()
	t.at[cluster.Group] = max(t.at[cluster.Group], at)
	t.mu.Unlock()
	t.Save()
}

// AtLeast returns when this node was last in contact with a majority of a group, or 0 if that is
// unknown. The result is never too late. It subtracts the time that an idle primary takes to notice
// the loss of its majority: two election timeouts at its slower tick rate.
func (t *Times) AtLeast(id uint64) int64 {
	return max(0, t.Noted(id)-int64(2*group.RestBeat*t.election))
}

// Noted is like AtLeast without the subtraction, so its result may be too late by that amount.
func (t *Times) Noted(group uint64) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.at[group]
}

// Time converts nanoseconds since 1970 to a time. It returns the zero time for 0.
func Time(nanoseconds int64) (t time.Time) {
	if nanoseconds != 0 {
		t = time.Unix(0, nanoseconds)
	}
	return t
}
