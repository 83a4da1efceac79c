package link

import (
	"iter"
	"slices"
	"time"
)

// Probes wait in the same queues as the traffic, so a busy link would look slow. A queue at a node's
// own port delays its probes to all peers behind that port alike. A port's queue delay is therefore the
// shortest of the current round trips through it. With a switch, all peers are behind one port. In a
// mesh, each has its own. The delay counts only while the port carries more than a Slow link can: the
// queue of a slow port is no excuse. A node tells each peer the delay of the port that leads there, and a
// probe is judged without the time that both ends' queues explain.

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
	// PortTo returns the name and the counters of the network interface that leads to addr.
	PortTo(addr string) (name string, sent, received uint64, err error)
	DelayCarrier
}

// DelayCarrier carries the queue delays in the answers to probes.
type DelayCarrier interface {
	// SetQueueDelayFor sets what this node tells another about one of their links.
	SetQueueDelayFor(node uint64, link int, delay time.Duration)
	// QueueDelayOf returns what a node has told in its last answer to a probe.
	QueueDelayOf(node uint64, link int) time.Duration
}

// port is the load of one network interface of this node.
type port struct {
	at             time.Duration // of the counters; 0: never
	sent, received uint64
	busy           bool
}

// excusedDelay records the round trip of a small probe, and returns how much longer queues may make a
// probe of that link.
func (m *Monitor) excusedDelay(node uint64, p *peer, link int, roundTrip time.Duration) time.Duration {
	var own time.Duration
	// The fast peers look up their ports too: they show that the queue is not at this end.
	if m.noteRoundTrip(p, link, roundTrip) >= leastQueueDelay {
		own = m.queueDelay(p, link)
	}
	if m.CPU.IsSaturated(m.Clock()) {
		own = saturatedDelay
	}
	m.Net.SetQueueDelayFor(node, link, own)
	return max(queueRoundTrips*min(own+m.Net.QueueDelayOf(node, link), mostQueueDelay), m.cpuExcuse(node, link))
}

// noteRoundTrip records a round trip, and returns the longest current one of all peers on that link.
func (m *Monitor) noteRoundTrip(p *peer, link int, latest time.Duration) (longest time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p.links[link].roundTrips = keepLast(roundTripSamples, p.links[link].roundTrips, latest)
	for _, roundTrip := range m.roundTrips(link) {
		longest = max(longest, roundTrip)
	}
	return longest
}

// roundTrips yields each peer's link of that number, with its median round trip. The caller holds m.mu.
func (m *Monitor) roundTrips(link int) iter.Seq2[*history, time.Duration] {
	return func(yield func(*history, time.Duration) bool) {
		for _, p := range m.peers {
			if link >= len(p.links) || len(p.links[link].roundTrips) == 0 {
				continue
			}
			sorted := slices.Sorted(slices.Values(p.links[link].roundTrips))
			if !yield(p.links[link], sorted[len(sorted)/2]) {
				return
			}
		}
	}
}

// queueDelay returns the queue delay of the port that leads to a peer, or 0 unless that port is busy.
// The route may change at any time, so it is looked up each time.
func (m *Monitor) queueDelay(p *peer, link int) time.Duration {
	name, sent, received, err := m.Net.PortTo(p.Addresses[link])
	if err != nil {
		return 0
	}
	now := m.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	p.links[link].port, m.ports[name] = name, m.ports[name].next(now, sent, received)
	shortest := mostQueueDelay
	for h, roundTrip := range m.roundTrips(link) {
		if h.port == name {
			shortest = min(shortest, roundTrip)
		}
	}
	if shortest < leastQueueDelay || !m.ports[name].busy {
		return 0
	}
	return shortest
}

// next returns the port's load after a reading of its counters. It is busy if it carries more than a
// Slow link can.
func (p port) next(now time.Duration, sent, received uint64) port {
	span := now - p.at
	if span < leastRateTime {
		return p
	}
	// The counters restart if the interface is created again.
	bytes := max(sent-min(sent, p.sent), received-min(received, p.received))
	return port{now, sent, received, p.at != 0 && span <= mostRateTime && float64(bytes) >= busyBytesPerSecond*span.Seconds()}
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
