package link

import (
	"context"
	"errors"
	"net"
	"slices"
	"syscall"
	"time"
)

// State is the condition of a link. The words appear in status and JSON.
type State string

const (
	Unknown    State = "unknown" // not probed yet
	Good       State = "good"
	Unstable   State = "unstable"            // it works, but has failed or was slow within StableAfter
	Slow       State = "slow"                // below about 20 Mbit/s, or held up by many lost packets
	LosesLarge State = "loses large packets" // small probes pass and large ones do not, as with a wrong MTU
	Down       State = "down"                // no answer in time
	Refused    State = "refused"             // the host answers and the agent does not: it is stopped, or a firewall rejects
)

// Faulty reports whether the network is to blame. A refusal says nothing about it.
func (s State) Faulty() bool { return s != Unknown && s != Good && s != Refused }

// works reports whether traffic passes at present.
func (s State) works() bool { return s == Good || s == Unstable || s == Slow }

const (
	// StableAfter is how long a link has to work after a failure before it is Good again.
	StableAfter = 10 * time.Second

	// largeBytes is the padding of a large probe: several jumbo frames.
	largeBytes = 32 << 10

	// A link is Slow if the fastest of the last slowSamples large probes took slowBy longer than the fastest small one. The minimum
	// removes the noise of a busy machine, and the difference removes the distance.
	slowSamples = 5
	slowBy      = 25 * time.Millisecond

	// It is also Slow if half of the last stallSamples rounds took stallBy longer than the fastest one. A packet that TCP has to send again
	// after a timeout costs 200 ms at least.
	stallSamples = 8
	stallBy      = 180 * time.Millisecond
)

// round is the outcome of one small probe and, maybe, a large one after it.
type round struct {
	began, ended time.Duration
	complete     bool          // it had all probes that this link needs at present
	hadLarge     bool          // the small one was answered, and a large one followed
	small, large time.Duration // how long they took
	excused      time.Duration // how much of that the queues of busy ports or CPUs explain (load.go)
	err          error
}

// history is what the probes of one link have shown. Times are of Config.Clock.
type history struct {
	state        State
	failed       [2]time.Duration // starts of the last two rounds, as far as they failed or found the link slow; the newest first
	unstableTill time.Duration
	workingSince time.Duration // end of the first round since the last failure
	answered     time.Duration // start of the last round that succeeded
	heard        time.Duration // its end
	verified     time.Duration // start of the last complete round that succeeded; 0: none did
	largeAt      time.Duration // start of the last one that had a large probe
	small, large []time.Duration
	rounds       []time.Duration // the slower probe of each
	roundTrips   []time.Duration // of small probes; only these include the excused delay
	port         string          // the interface that has last led there (load.go)
}

func (h *history) note(r round) {
	if r.err != nil {
		h.noteFailure(r)
		return
	}
	if !h.state.works() {
		h.workingSince = r.ended
	}
	h.answered, h.heard = r.began, r.ended
	if r.complete {
		h.verified = r.began
	}
	if r = h.withoutQueues(r); r.hadLarge {
		h.largeAt = r.began
		h.small, h.large = keepLast(slowSamples, h.small, r.small), keepLast(slowSamples, h.large, r.large)
	}
	h.rounds = keepLast(stallSamples, h.rounds, max(r.small, r.large))
	switch {
	case h.isSlow():
		h.state, h.unstableTill = Slow, r.ended+StableAfter
		h.failed = [2]time.Duration{r.began, h.failed[0]}
	case r.ended < h.unstableTill:
		h.state, h.failed = Unstable, [2]time.Duration{}
	default:
		h.state, h.failed = Good, [2]time.Duration{}
	}
}

func (h *history) isSlow() bool { return h.stalls() >= stallSamples/2 || h.hasSlowLarge(slowSamples) }

func (h *history) stalls() int {
	stalls, fastest := 0, slices.Min(h.rounds)
	for _, took := range h.rounds {
		if took-fastest > stallBy {
			stalls++
		}
	}
	return stalls
}

func (h *history) noteFailure(r round) {
	h.failed = [2]time.Duration{r.began, h.failed[0]}
	h.small, h.large, h.rounds, h.roundTrips = nil, nil, nil, nil
	switch {
	case !isNetworkFailure(r.err):
		h.state = Refused
		if errors.Is(r.err, syscall.ECONNREFUSED) { // the node has rebooted, so the silence before was no fault of the link
			h.unstableTill = 0
		}
		return
	case r.hadLarge:
		h.state = LosesLarge
	default:
		h.state = Down
	}
	h.unstableTill = r.ended + StableAfter
}

func keepLast(count int, samples []time.Duration, next time.Duration) []time.Duration {
	samples = append(samples, next)
	return samples[max(0, len(samples)-count):]
}

// isNetworkFailure tells a link that does not deliver from an agent that closes or refuses connections.
func isNetworkFailure(err error) bool {
	var timeout net.Error
	return errors.Is(err, context.DeadlineExceeded) || errors.As(err, &timeout) && timeout.Timeout() ||
		errors.Is(err, syscall.EHOSTUNREACH) || errors.Is(err, syscall.ENETUNREACH)
}

// choose returns the link that is to carry a node's traffic: the first Good one, else one that works at all.
func choose(links []*history, current int) int {
	now := links[current]
	// An agent that stops or starts does so on all links, a moment apart. Only a link that worked both before and after a failure of
	// the present one is known to be better.
	outlasted := func(h *history) bool {
		return slices.ContainsFunc(now.failed[:], func(at time.Duration) bool { return h.workingSince < at && at < h.answered })
	}
	for i, h := range links {
		if h.state == Good && (i <= current || outlasted(h)) {
			return i
		}
	}
	for i, h := range links {
		if !now.state.works() && h.state.works() && outlasted(h) {
			return i
		}
	}
	return current
}
