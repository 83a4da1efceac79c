package replica

import (
	"fmt"
	"slices"
	"time"
)

// clockTolerance is how far a node's wall clock may differ from the others' before the status and
// the journal report it. Clocks matter because file timestamps come from whichever node is primary.
const clockTolerance = 5 * time.Second

// compareClock records how far the reporting node's wall clock is ahead of this node's. The
// reporting node read its clock between sent and now.
func (r *report) compareClock(sent, now time.Time) {
	half := now.Sub(sent) / 2
	if ahead := time.Unix(0, r.WallClock).Sub(sent.Add(half).Round(0)); ahead.Abs() > half {
		r.ahead = ahead
	}
}

// wrongClocks returns the nodes whose clocks are wrong, and how far each is ahead of the median
// clock. With only two nodes, it blames the other node. ahead holds each peer's offset from this
// node's clock, and self is this node's ID.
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

// clocksOff returns the nodes, possibly including this one, whose wall clocks differ from the
// median by more than clockTolerance, with their offsets. It uses the latest reports.
func (n *Node) clocksOff() map[uint64]time.Duration {
	ahead := map[uint64]time.Duration{}
	for id := range n.peers() {
		if r, ok := n.recent(id); ok && r.WallClock != 0 {
			ahead[id] = r.ahead
		}
	}
	return wrongClocks(ahead, n.id)
}

// watchClocks logs when a node's clock becomes wrong, and when it is correct again.
func (n *Node) watchClocks() {
	off := n.clocksOff()
	n.peerReports.mu.Lock()
	before := n.peerReports.clocks
	n.peerReports.clocks = off
	n.peerReports.mu.Unlock()
	for id, d := range off {
		if before[id] == 0 {
			n.log.Warn("the clock of a node is wrong", "event", "clock-wrong", "peer", n.cluster.NodeName(id), "off", ClockText(d))
		}
	}
	for id := range before {
		if off[id] == 0 {
			n.log.Info("the clock of a node is correct again", "event", "clock-right", "peer", n.cluster.NodeName(id))
		}
	}
}

// ClockText formats a clock's offset from the time that most nodes show.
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
