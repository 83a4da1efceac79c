package replica

import (
	"fmt"
	"slices"
	"time"
)

// clockTolerance is how far a node's wall clock may be from the others' before status and journal name it: files' times come from whichever node is
// primary.
const clockTolerance = 5 * time.Second

// compareClock notes by how much a node's wall clock is ahead of this one's: it told its time between sent and now.
func (r *report) compareClock(sent, now time.Time) {
	half := now.Sub(sent) / 2
	if ahead := time.Unix(0, r.WallClock).Sub(sent.Add(half).Round(0)); ahead.Abs() > half {
		r.ahead = ahead
	}
}

// wrongClocks gives those nodes whose clocks are off, and by how much: ahead of what most nodes show. Of two nodes it is the other one that is named.
// ahead is by node, less this one's, which is self.
func wrongClocks(ahead map[uint64]time.Duration, self uint64) map[uint64]time.Duration {
	right := time.Duration(0)
	if len(ahead) > 1 {
		all := []time.Duration{0}
		for _, d := range ahead {
			all = append(all, d)
		}
		slices.Sort(all)
		right = all[len(all)/2]
	}
	wrong := map[uint64]time.Duration{}
	if right.Abs() > clockTolerance {
		wrong[self] = -right
	}
	for node, d := range ahead {
		if d -= right; d.Abs() > clockTolerance {
			wrong[node] = d
		}
	}
	return wrong
}

// clocksOff is wrongClocks as of what the other nodes have told last.
func (n *Node) clocksOff() map[uint64]time.Duration {
	ahead := map[uint64]time.Duration{}
	for id := range n.peers() {
		if r, ok := n.recent(id); ok && r.WallClock != 0 {
			ahead[id] = r.ahead
		}
	}
	return wrongClocks(ahead, n.id)
}

// watchClocks says in the journal whose clock has gone wrong, and whose is right again.
func (n *Node) watchClocks() {
	off := n.clocksOff()
	n.peerReports.mu.Lock()
	before := n.peerReports.clocks
	n.peerReports.clocks = off
	n.peerReports.mu.Unlock()
	for id, d := range off {
		if before[id] == 0 {
			n.log.Warn("the clock of a node is wrong", "event", "clock-wrong", "peer", n.nameOf(id), "off", ClockText(d))
		}
	}
	for id := range before {
		if off[id] == 0 {
			n.log.Info("the clock of a node is right again", "event", "clock-right", "peer", n.nameOf(id))
		}
	}
}

// ClockText words how far a clock is from what most nodes show.
func ClockText(off time.Duration) string {
	way := "ahead"
	if off < 0 {
		way = "behind"
	}
	if days := off.Abs().Round(24*time.Hour) / (24 * time.Hour); days >= 2 {
		return fmt.Sprintf("%d days %s", days, way)
	}
	return fmt.Sprintf("%s %s", off.Abs().Round(time.Second), way)
}
