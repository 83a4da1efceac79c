package link

import (
	"slices"
	"time"
)

// Probes wait in the same queues as the traffic, so a busy link would look slow. A queue at a node's
// own port delays its probes to all peers alike. A node's queue delay is therefore the shortest of its
// current round trips. It counts only while the port carries more than a Slow link can: the queue of a
// slow port is no excuse. Nodes tell each other their queue delays, and a probe is judged without the
// time that both ends' queues explain.

const (
	// busyBytesPerSecond is the 20 Mbit/s below which a link is Slow.
	busyBytesPerSecond = 2.5e6
	// queueRoundTrips is how many queue delays a large probe may take. TCP's slow start needs up to four
	// round trips for it, and a queue varies by a factor of two.
	queueRoundTrips = 8
	// leastQueueDelay cannot make a link look Slow, so the port's counters are not read for less.
	leastQueueDelay = slowBy / queueRoundTrips
	// mostQueueDelay bounds the excuse, and thereby the time in which a fault is found under load.
	mostQueueDelay = 300 * time.Millisecond
	// roundTripSamples are kept for a median, which ignores a single retransmission.
	roundTripSamples = 3
	// A port's rate is measured over a time between these bounds.
	leastRateTime, mostRateTime = 200 * time.Millisecond, 5 * time.Second
)

// LoadReporter measures the ports, and carries the queue delays.
type LoadReporter interface {
	// PortBytes returns the counters of the network interface that leads to addr.
	PortBytes(addr string) (sent, received uint64, err error)
	// SetQueueDelay sets what this node tells others about one of its links.
	SetQueueDelay(link int, delay time.Duration)
	// QueueDelayOf returns what a node has told in its last answer to a probe.
	QueueDelayOf(node uint64, link int) time.Duration
}

// port is the load of this node's interface on one link.
type port struct {
	at             time.Duration // of the counters; 0: never
	sent, received uint64
	busy           bool
}

// excusedDelay records the round trip of a small probe, and returns how much longer queues may make a
// probe of that link.
func (m *Monitor) excusedDelay(node uint64, p *peer, link int, roundTrip time.Duration) time.Duration {
	own := m.shortestRoundTrip(p, link, roundTrip)
	if own < leastQueueDelay || !m.isBusy(link, p.Addresses[link]) {
		own = 0
	}
	m.Net.SetQueueDelay(link, own)
	return queueRoundTrips * min(own+m.Net.QueueDelayOf(node, link), mostQueueDelay)
}

func (m *Monitor) shortestRoundTrip(p *peer, link int, latest time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	p.links[link].roundTrips = keepLast(roundTripSamples, p.links[link].roundTrips, latest)
	shortest := mostQueueDelay
	for _, other := range m.peers {
		if link < len(other.links) && len(other.links[link].roundTrips) > 0 {
			sorted := slices.Sorted(slices.Values(other.links[link].roundTrips))
			shortest = min(shortest, sorted[len(sorted)/2])
		}
	}
	return shortest
}

// isBusy reports whether the port that leads to addr carries more than a Slow link can.
func (m *Monitor) isBusy(link int, addr string) bool {
	sent, received, err := m.Net.PortBytes(addr)
	now := m.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	last := m.ports[link]
	if span := now - last.at; err == nil && span >= leastRateTime {
		// The counters restart if the route has changed.
		bytes := max(sent-min(sent, last.sent), received-min(received, last.received))
		m.ports[link] = port{now, sent, received, last.at != 0 && span <= mostRateTime && float64(bytes) >= busyBytesPerSecond*span.Seconds()}
	}
	return err == nil && m.ports[link].busy
}

// withoutQueues returns a round as it would have been without its excused delay. No probe becomes
// faster than the link's recent fastest round, which shows its distance.
func (h *history) withoutQueues(r round) round {
	least := time.Duration(0)
	if len(h.rounds) > 0 {
		least = slices.Min(h.rounds)
	}
	r.small = max(r.small-r.excused, min(r.small, least))
	r.large = max(r.large-r.excused, min(r.large, r.small))
	return r
}
