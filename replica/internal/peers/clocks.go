package peers

import (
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
