package diskhealth

import "time"

// Need says how much the cluster needs a disk or a replica that has failed.
type Need int

const (
	// NotNeeded means that all groups work without it.
	NotNeeded Need = iota
	// MajorityNeeds means that one of its groups has no primary, or no majority that can store a write. That is
	// also so during an election.
	MajorityNeeds
	// GuestsNeed means that requests on some node wait for one of its volumes.
	GuestsNeed
)

const (
	// The delay between two attempts doubles from ShortDelay to longDelay.
	ShortDelay = time.Minute
	longDelay  = time.Hour
	// What is needed waits for only this fraction of the delay, and for at most neededDelay. So a disk that
	// fails again each time still leaves time to the guests of other volumes.
	neededFraction = 120
	neededDelay    = 10 * time.Second
	// blockedChecks is how many checks in a row must find a group without a majority. That outlasts an election.
	blockedChecks = 3
)

// Retry decides when a failed disk or replica is tried again. Times are those of the node's clock. The zero
// value has had no failure.
type Retry struct {
	failures int // each soon after the one before
	last     time.Duration
	delay    time.Duration
	blocked  int
}

// Failed records a failure. first is the delay if no other failure has come shortly before.
func (r *Retry) Failed(now, first time.Duration) {
	if r.failures == 0 || now-r.last > r.delay+longDelay {
		*r = Retry{delay: first}
	} else {
		r.delay = min(max(2*r.delay, ShortDelay), longDelay)
	}
	r.failures, r.last, r.blocked = r.failures+1, now, 0
}

// Failures returns the number of failures that have followed each other closely.
func (r *Retry) Failures() int { return r.failures }

// Next returns the time of the next attempt, unless that is needed earlier.
func (r *Retry) Next() time.Duration { return r.last + r.delay }

// IsNeeded reports whether an attempt is due before Next. Call it every CheckEvery.
func (r *Retry) IsNeeded(now time.Duration, need Need) bool {
	if r.blocked++; need == NotNeeded {
		r.blocked = 0
	}
	return (need == GuestsNeed || r.blocked >= blockedChecks) && now-r.last >= min(r.delay/neededFraction, neededDelay)
}
