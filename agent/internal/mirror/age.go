package mirror

import "time"

// This file keeps the age of a copy true when the wall clock is set back.

// clockSlack is how far the clocks of a cluster's nodes may differ before a time counts as wrong.
const clockSlack = 10 * time.Second

const unknownAge = "the age of its newest copy is unknown, because a clock was ahead; the next copy corrects that"

// isFuture reports whether only a clock that was ahead can have given a time.
func (p pair) isFuture(t time.Time) bool { return t.Sub(p.Node.WallClock()) > clockSlack }

// setAsOf records when a guest's newest copy last equalled it. It needs mu.
func (p *puller) setAsOf(g *guestState, asOf time.Time) {
	if g.AsOf, g.confirmed = asOf, (time.Time{}); !asOf.IsZero() && !p.isFuture(asOf) {
		g.confirmed = time.Now().Add(asOf.Sub(p.Node.WallClock()))
	}
}

// asOf returns that time by the present wall clock, or zero if it is unknown. If the wall clock and the
// monotonic clock disagree, the greater age counts. It needs mu.
func (p *puller) asOf(g *guestState) time.Time {
	if g.confirmed.IsZero() {
		return time.Time{}
	}
	if counted := p.Node.WallClock().Add(-time.Since(g.confirmed)); g.AsOf.Sub(counted) > clockSlack {
		return counted
	}
	return g.AsOf
}
