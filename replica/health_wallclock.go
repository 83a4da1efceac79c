package replica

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

// clocksOff returns the nodes, possibly including this one, whose wall clocks differ from the
// median by more than clockTolerance, with their offsets. It uses the latest reports.
func (n *Node) clocksOff() map[uint64]time.Duration {
	ahead := map[uint64]time.Duration{}
	for id := range n.peers() {
		if r, ok := n.recent(id); ok && r.WallClock != 0 {
			n.peerReports.mu.Lock()
			ahead[id] = n.peerReports.via[id].ahead
			n.peerReports.mu.Unlock()
		}
	}
	return status.WrongClocks(ahead, n.id)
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
