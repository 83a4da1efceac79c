package link

import (
	"slices"
	"time"
)

// Large probes are nearly all that an idle node sends, so it sends them rarely. Small probes keep their
// pace. A node is active for a while after its guests have read or written, and after any sign of a fault.
//
// Primaries are chosen by comparing the nodes' links, so all nodes must notice a fault at about the same
// time. One active node therefore keeps all others probing at the full rate. An idle node pads its small
// probes with one byte, and a probe without padding asks for the full rate. Releases up to 0.6.0 never
// pad them, and so count as active.

const (
	// In rounds. By default, both are a minute.
	activeRounds    = 150 // how long a node stays active
	idleLargeRounds = 150 // between two large probes on an idle link

	// askedRounds is how long another node's probe counts. Its rounds are longer on a faulty link.
	askedRounds = 10

	idlePadBytes = 1
	// suspectSamples is how many delayed probes make a node active. A busy machine delays single ones.
	suspectSamples = 2
)

// ProbeCounter counts the probes that a node has answered.
type ProbeCounter interface {
	// UnpaddedProbes returns how many of them had no padding.
	UnpaddedProbes() uint64
}

// activity decides the rate of large probes. Times are of Config.Clock.
type activity struct {
	activeTill, askedTill time.Duration
	unpadded              uint64 // the last result of UnpaddedProbes
}

// NoteActivity has all nodes probe at the full rate, from their next round on. It is cheap enough for
// every request.
func (m *Monitor) NoteActivity() {
	if !m.activityNoted.Load() {
		m.activityNoted.Store(true)
	}
}

// pace returns the padding of a link's next small probe, and whether the link can do without a large one.
func (m *Monitor) pace(p *peer, link int) (padBytes int, idle bool) {
	now := m.Clock()
	m.mu.Lock()
	defer m.mu.Unlock()
	a, h := &m.activity, p.links[link]
	if m.activityNoted.Swap(false) {
		a.activeTill = now + activeRounds*m.Interval
	}
	if count := m.Net.UnpaddedProbes(); count != a.unpadded {
		a.unpadded, a.askedTill = count, now+askedRounds*m.Interval
	}
	if now < a.activeTill {
		return 0, false
	}
	return idlePadBytes, now >= a.askedTill && h.state == Good && !h.hasSlowLarge(1) && now-h.largeAt < idleLargeRounds*m.Interval
}

// isSuspect reports whether a Good link may be about to become Slow.
func (h *history) isSuspect() bool {
	return h.state == Good && (h.stalls() >= suspectSamples || h.hasSlowLarge(suspectSamples))
}

// hasSlowLarge reports whether the last count large probes were all slow.
func (h *history) hasSlowLarge(count int) bool {
	return len(h.large) >= count && slices.Min(h.large[len(h.large)-count:])-slices.Min(h.small) > slowBy
}
