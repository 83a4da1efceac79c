package expiry

import (
	"slices"
	"time"

	"trinas/replica/volume"
)

const (
	// leastSpareBytes is the space that a waiting write needs.
	leastSpareBytes = 2 * volume.MaxIOBytes

	// The margin lets guests write while merges free space. The largest lasts for half a minute of a gigabit port.
	marginPercent  = 5
	maxMarginBytes = 4 << 30

	// capacityMemory is how long a pool's capacity must have been lower before that counts. This outlasts
	// another program's brief use of the disk, and a file system that is late to report freed space. Writes
	// may wait meanwhile, so it is below the guests' usual timeout of 30 seconds.
	capacityMemory = 20 * time.Second
)

// sample is the state of a pool or a quota at one time.
type sample struct {
	at            time.Duration
	usedBytes     int64 // by the volumes
	capacityBytes int64 // what they may use
	logBytes      int64 // the log's growth is no brief use, so it counts at once
}

// gauge tells a lasting shortage from a brief one. Times are on the node's clock.
type gauge struct {
	memory  time.Duration // capacityMemory, or 0 for a quota
	samples []sample      // of that time, and one before it

	ready      bool          // it has seen all of its memory
	fullSince  time.Duration // the last time that it had space for a write, or dropped its samples
	progressAt time.Duration // the last time that it had space for a write, or the use fell
}

func (g *gauge) add(s sample) {
	if len(g.samples) == 0 || s.capacityBytes-s.usedBytes >= leastSpareBytes {
		g.fullSince, g.progressAt = s.at, s.at
	} else if s.usedBytes < g.last().usedBytes {
		g.progressAt = s.at
	}
	g.samples = append(g.samples, s)
	g.ready = g.ready || s.at-g.samples[0].at >= g.memory
	// Beside a program that keeps growing, the remembered capacity is always too high to end the shortage.
	if s.at-g.fullSince >= g.memory {
		g.samples, g.fullSince = append(g.samples[:0], s), s.at
	}
	for len(g.samples) > 1 && s.at-g.samples[1].at >= g.memory {
		g.samples = slices.Delete(g.samples, 0, 1)
	}
}

func (g *gauge) last() sample { return g.samples[len(g.samples)-1] }

// shortage is the space that has to be freed. It is zero if there is enough.
type shortage struct {
	wantedBytes int64 // restores the margin
	leastBytes  int64 // freeing less is useless
	spareBytes  int64 // negative beyond the limit
	isStalled   bool  // garbage collection does not deliver
}

// shortage returns what is lacking if the volumes use that many bytes.
func (g *gauge) shortage(usedBytes int64) shortage {
	if !g.ready {
		return shortage{}
	}
	capacity := g.last().capacityBytes
	for _, s := range g.samples {
		capacity = max(capacity, s.capacityBytes+s.logBytes-g.last().logBytes)
	}
	margin := min(max(capacity/100*marginPercent, leastSpareBytes), maxMarginBytes)
	switch spare := capacity - usedBytes; {
	case spare < leastSpareBytes:
		return shortage{wantedBytes: margin - spare, leastBytes: leastSpareBytes - spare, spareBytes: spare,
			isStalled: g.last().at-g.progressAt >= releaseSettle}
	case spare < margin:
		return shortage{wantedBytes: margin - spare, leastBytes: margin - spare, spareBytes: spare}
	}
	return shortage{}
}
