package peers

import (
	"sync"
	"time"

	"trinas/replica/internal/status"
)

// clockAhead returns how far another node's wall clock is ahead of this node's, or 0 if the difference
// is within the error of the measurement. That node has read its clock between sent and now.
func clockAhead(reading int64, sent, now time.Time) time.Duration {
	half := now.Sub(sent) / 2
	if ahead := time.Unix(0, reading).Sub(sent.Add(half).Round(0)); ahead.Abs() > half {
		return ahead
	}
	return 0
}

// ClocksOff returns the nodes, possibly including this one, whose wall clocks differ from the
// median by more than clockTolerance, with their offsets. It uses the latest reports.
func (t *Table) ClocksOff() map[uint64]time.Duration {
	ahead := map[uint64]time.Duration{}
	for _, id := range t.IDs() {
		if r, ok := t.Recent(id); ok && r.WallClock != 0 {
			t.cache.mu.Lock()
			ahead[id] = t.cache.via[id].ahead
			t.cache.mu.Unlock()
		}
	}
	return status.WrongClocks(ahead, t.Self)
}

// watchClocks logs when a node's clock becomes wrong, and when it is correct again.
func (t *Table) watchClocks() {
	off := t.ClocksOff()
	t.cache.mu.Lock()
	before := t.cache.clocks
	t.cache.clocks = off
	t.cache.mu.Unlock()
	for id, d := range off {
		if before[id] == 0 {
			t.Log.Warn("the clock of a node is wrong", "event", "clock-wrong", "peer", t.Cluster.NodeName(id), "off", status.ClockText(d))
		}
	}
	for id := range before {
		if off[id] == 0 {
			t.Log.Info("the clock of a node is correct again", "event", "clock-right", "peer", t.Cluster.NodeName(id))
		}
	}
}

const (
	// leastJump is above the step that time synchronization makes after a boot.
	leastJump = time.Minute
	// jumpShown is how long a jump counts as recent.
	jumpShown = 15 * time.Minute
)

// ownClock compares this node's wall clock with its monotonic clock.
type ownClock struct {
	mu       sync.Mutex
	origin   time.Time     // the wall clock minus the monotonic one, at the last check
	jump     time.Duration // the last one
	jumpedAt time.Duration // on the monotonic clock
}

// WatchOwnClock notices a jump of this node's wall clock since the last call.
func (t *Table) WatchOwnClock() {
	now, wall := t.Clock(), t.WallClock()
	if t.Clock()-now > time.Second {
		return // the process was stopped between the two readings
	}
	c, origin := &t.ownClock, wall.Round(0).Add(-now)
	c.mu.Lock()
	defer c.mu.Unlock()
	if jump := origin.Sub(c.origin); !c.origin.IsZero() && jump.Abs() > leastJump {
		c.jump, c.jumpedAt = jump, now
		t.Log.Warn("the clock of this node has jumped", "event", "clock-jumped", "off", status.ClockText(jump))
	}
	c.origin = origin
}

// RecentJump returns how far this node's wall clock has jumped within the last minutes, or 0.
func (t *Table) RecentJump() time.Duration {
	t.WatchOwnClock()
	c := &t.ownClock
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.Clock()-c.jumpedAt > jumpShown {
		return 0
	}
	return c.jump
}

// ClockIsSteady reports whether this node's wall clock has not jumped recently, and about agrees with
// those of the other nodes.
func (t *Table) ClockIsSteady() bool {
	return t.RecentJump() == 0 && t.ClocksOff()[t.Self].Abs() <= leastJump
}
