package traffic

import "time"

// A busy link does not prove that relays help: each follower may be behind a port of its own, or a disk or the link
// between the followers may be the limit. So the leader measures a round without relays, and keeps them only while
// each round with them is faster.

const (
	// A round has at least so many ticks with a queue of writes, and so many large entries.
	relayRoundTicks, relayRoundEntries = 4, 8
	// leastRelayGain is the speed that relays must reach, relative to that without them. The ideal is 2.
	leastRelayGain = 1.1
	// directTicks is how long the speed without relays is used, before it is measured again.
	directTicks = 300
	// The pause after relays have failed or not helped is 0 the first time. It then doubles between these bounds.
	leastPauseTicks, mostPauseTicks = 20, 300
)

// Route is the way of the leader's own large writes while they queue. The zero value sends them to each follower.
type Route struct {
	First, Second        uint64
	DirectBytesPerSecond float64 // the speed of the writes without relays
}

// relayTrial compares the speeds with and without relays.
type relayTrial struct {
	direct    float64 // in bytes per second; 0: it is being measured
	directAge int     // in ticks
	round     relayRound

	pauseTicks, nextPauseTicks int
}

type relayRound struct {
	ticks, congestedTicks, entries int
	bytes                          uint64
}

// OwnWrites has the facts about the leader's own large writes.
type OwnWrites struct {
	Queued          bool // there have been several at a time since the previous tick
	Failed          bool // a relay has failed since then
	Direct, Relayed bool // one of that kind waits for its commit
}

// Route must be called once after each Tick.
func (d *Director) Route(followers []Follower, own OwnWrites) Route {
	t, entries := &d.trial, d.entries
	d.entries = 0
	if t.tick(own.Failed); len(followers) != 2 || t.pauseTicks > 0 {
		return Route{}
	}
	first, second := followers[0], followers[1]
	a, b := d.record(first.ID), d.record(second.ID)
	// If the followers' guests write much too, all ports are busy already.
	mostlyOwn := d.own.perSecond > 2*(a.forwarded.perSecond+b.forwarded.perSecond)
	if !first.Relays || second.Relays && b.forwarded.perSecond < a.forwarded.perSecond {
		first, second = second, first
	}
	if !mostlyOwn || !first.Relays || !first.takesPushes() || !second.takesPushes() {
		t.round = relayRound{}
		return Route{}
	}
	if !own.Queued || t.direct > 0 && own.Direct || t.direct == 0 && own.Relayed {
		t.round = relayRound{} // a pause, or the writes from before a change, would distort it
	} else {
		// Commits would show only the follower that gets the larger share of the port.
		t.measure(d.every, entries, (a.acknowledged.bytes[0]+b.acknowledged.bytes[0])/2, first.Congested && second.Congested)
	}
	if t.direct == 0 {
		return Route{}
	}
	return Route{first.ID, second.ID, t.direct}
}

func (f Follower) takesPushes() bool { return f.Alive && f.KeepsCopies && !f.Impaired && !f.OnFallback }

func (t *relayTrial) tick(failed bool) {
	t.pauseTicks = max(t.pauseTicks-1, 0)
	switch t.directAge++; {
	case failed:
		t.pause()
	case t.direct > 0 && t.directAge > directTicks:
		*t = relayTrial{}
	}
}

// measure adds a tick to the round, and judges that if it is complete.
func (t *relayTrial) measure(every time.Duration, entries int, bytes uint64, congested bool) {
	r := &t.round
	if r.ticks, r.entries, r.bytes = r.ticks+1, r.entries+entries, r.bytes+bytes; congested {
		r.congestedTicks++
	}
	if r.ticks < relayRoundTicks || r.entries < relayRoundEntries {
		return
	}
	switch speed := float64(r.bytes) / float64(r.ticks) / every.Seconds(); {
	case t.direct == 0:
		if 2*r.congestedTicks >= r.ticks {
			t.direct, t.directAge = speed, 0
		}
	case speed < leastRelayGain*t.direct:
		t.pause()
	default:
		t.nextPauseTicks = 0
	}
	t.round = relayRound{}
}

func (t *relayTrial) pause() {
	*t = relayTrial{pauseTicks: t.nextPauseTicks, nextPauseTicks: min(max(2*t.nextPauseTicks, leastPauseTicks), mostPauseTicks)}
}
