package group

import (
	"sort"
	"time"
)

// Lag is how far a member is behind its leader.
type Lag struct {
	Bytes uint64        // of the entries that it lacks
	Age   time.Duration // of the oldest of them
	// AtLeast means that the member may also lack entries of earlier leaderships, which are not
	// counted.
	AtLeast bool
}

// appendHistory records how the leader's log has grown during this leadership. It gives a member's
// lag without reading the log, and also after the log was compacted. Raft loop owner only.
type appendHistory struct {
	samples []appendSample // the first is of the leadership's start
}

// appendSample is the state of the log at one time.
type appendSample struct {
	at    time.Duration
	last  uint64 // index of its last entry
	bytes uint64 // proposed since the group was opened
}

const (
	sampleEvery = time.Second
	// agePrecision bounds the error of an age to this fraction of it. Samples are thinned out to
	// that precision whenever there are maxSamples, which leaves less than 1000 for a year.
	agePrecision = 32
	maxSamples   = 2048
)

func (h *appendHistory) begin(s appendSample) { h.samples = append(h.samples[:0], s) }

// note adds a sample if the log has grown, at most once in sampleEvery.
func (h *appendHistory) note(s appendSample) {
	if n := len(h.samples); n > 0 && (s.last <= h.samples[n-1].last || s.at-h.samples[n-1].at < sampleEvery) {
		return
	}
	if h.samples = append(h.samples, s); len(h.samples) < maxSamples {
		return
	}
	kept := h.samples[:1]
	for i := 1; i < len(h.samples)-1; i++ {
		if next := h.samples[i+1]; next.at-kept[len(kept)-1].at > (s.at-next.at)/agePrecision {
			kept = append(kept, h.samples[i])
		}
	}
	h.samples = append(kept, s)
}

// lag returns the lag of a member that has the log up to index synced. now is the log's state.
func (h *appendHistory) lag(synced uint64, now appendSample) Lag {
	if synced >= now.last || len(h.samples) == 0 {
		return Lag{}
	}
	first := sort.Search(len(h.samples), func(i int) bool { return h.samples[i].last > synced })
	lag := Lag{Bytes: now.bytes - h.samples[max(first-1, 0)].bytes, AtLeast: first == 0}
	if first < len(h.samples) {
		lag.Age = now.at - h.samples[first].at
	}
	return lag
}

// logNow returns the current state of the leader's log. Raft loop owner only.
func (g *Group) logNow(now time.Duration) appendSample {
	return appendSample{at: now, last: g.durable, bytes: g.proposed.acceptedBytes.Load()}
}
