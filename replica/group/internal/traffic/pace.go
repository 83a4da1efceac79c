package traffic

import "time"

// A follower's backlog is the size of the committed large entries that it lacks. A constant delay, as of a slow flush
// or a long link, causes a backlog that is proportional to the rate of the writes. That needs no pace. Only a backlog
// that grows beyond it shows that the follower cannot keep up.
//
// The delay is found by trying. The writes are slowed down until the backlog stops shrinking, and the delay explains
// what is left. The limit then rises gradually, until the backlog grows again or the limit has no effect.

const (
	// A backlog of slackTime is always tolerated, within these bounds. A replica is UpToDate with far more.
	slackTime                   = 100 * time.Millisecond
	leastSlackBytes, slackBytes = 512 << 10, 2 << 20
	// delayMargin allows for a follower that acknowledges in batches.
	delayMargin = 1.5
	// delayTicks is how long a measured delay is used. longestDelay bounds it, and thereby the backlog.
	delayTicks   = 300
	longestDelay = time.Second

	// drainShare is the part of the follower's speed that the writes get while its backlog drains.
	drainShare = 0.75
	// roundTicks is the time over which the backlog is averaged, to see whether it shrinks.
	roundTicks = 6
	// risePerTick raises the limit after the backlog has drained.
	risePerTick = 1.1
)

// pace limits the large writes for one follower. Rates are in bytes per second.
type pace struct {
	limit float64 // 0: none

	delay    float64 // in seconds
	delayAge int     // in ticks

	draining      bool
	ticks         int     // of this round
	sum, lastMean float64 // of the backlog in this round, and in the previous one or 0
}

// tick adjusts the limit. speed is the rate at which the follower takes entries, and written that of the commits.
func (p *pace) tick(every time.Duration, backlog, speed, written float64) {
	slack := min(slackBytes, max(leastSlackBytes, written*slackTime.Seconds()))
	if p.delayAge++; p.delayAge > delayTicks {
		p.delay = 0
	}
	switch {
	case p.draining && backlog <= slack/2:
		p.endDrain(backlog)
	case p.draining:
		p.drain(every, backlog, speed)
	case speed > 0 && backlog > slack+delayMargin*p.delay*written:
		*p = pace{draining: true, limit: drainShare * speed}
	case p.limit > 2*written:
		p.limit = 0
	default:
		p.limit *= risePerTick
	}
}

// drain compares the backlog with that of the previous round.
func (p *pace) drain(every time.Duration, backlog, speed float64) {
	p.limit = max(p.limit, drainShare*speed) // the first estimate is too low if the writes had only just begun
	if p.ticks, p.sum = p.ticks+1, p.sum+backlog; p.ticks < roundTicks {
		return
	}
	mean, last := p.sum/roundTicks, p.lastMean
	p.ticks, p.sum, p.lastMean = 0, 0, mean
	// If the speed was right, a round drains a third of what it admits.
	switch noise := p.limit * roundTicks * every.Seconds() / 10; {
	case last == 0 || mean < last-noise:
	case mean > last+noise:
		p.limit, p.lastMean = drainShare*min(speed, p.limit), 0
	default:
		p.endDrain(mean)
	}
}

// lift ends the limit, and keeps the delay.
func (p *pace) lift() { p.limit, p.draining = 0, false }

func (p *pace) endDrain(backlog float64) {
	*p = pace{limit: p.limit, delay: min(backlog/max(p.limit, 1), longestDelay.Seconds())}
}
