package expiry

import (
	"math"
	"slices"
	"time"

	"trinas/replica/group"
	"trinas/replica/volume"
)

const (
	leastSpareBytes = 2 * volume.MaxIOBytes

	// A growing volume keeps space for leadTime of its growth, because merges free space slowly. It keeps at
	// most leadPercent of its quota or pool.
	leadTime    = 2 * time.Minute
	leadPercent = 5
	// growingFor is how long a volume counts as growing, and waitingFor how long a write counts as waiting.
	growingFor = 5 * time.Second
	waitingFor = time.Second

	// capacityMemory is how long a pool's capacity must have been lower before that counts. This outlasts
	// another program's brief use of the disks, a restart, and a file system that is late to report freed
	// space. Writes may wait meanwhile, so it is below the guests' usual timeout of 30 seconds.
	capacityMemory = 20 * time.Second
)

// sample is a volume's space at one time.
type sample struct {
	at         time.Duration
	usedBytes  int64
	quotaBytes int64 // 0: none
	poolBytes  int64 // used by all of this node's replicas in the volume's pool
	headroom   group.Headroom
}

// demand follows a volume's need for space during one leadership. Times are on the node's clock, and 0 is never.
type demand struct {
	samples []sample // the last capacityMemory, and one before it
	growth  float64  // bytes, which decay with the time constant leadTime
	grewAt  time.Duration

	waitedAt     time.Duration // when a write last lacked space
	stalledSince time.Duration // since when writes lack space without any change of the used space
}

// shortage is the space that a volume lacks. It is zero if there is enough.
type shortage struct {
	wantedBytes int64
	leastBytes  int64 // freeing less is useless
	ofQuota     bool  // other volumes cannot help
	blocks      bool  // a write waits
	stalled     bool  // garbage collection does not deliver
}

func within(then, now, span time.Duration) bool { return then != 0 && now-then < span }

func (d *demand) add(s sample) {
	changed := true
	if n := len(d.samples); n > 0 {
		last := d.samples[n-1]
		d.growth *= math.Exp(-float64(s.at-last.at) / float64(leadTime))
		if s.usedBytes > last.usedBytes {
			d.growth, d.grewAt = d.growth+float64(s.usedBytes-last.usedBytes), s.at
		}
		changed = s.usedBytes != last.usedBytes || s.poolBytes < last.poolBytes
	}
	if changed || !within(d.waitedAt, s.at, waitingFor) {
		d.stalledSince = s.at
	}
	for d.samples = append(d.samples, s); len(d.samples) > 1 && s.at-d.samples[1].at >= capacityMemory; {
		d.samples = slices.Delete(d.samples, 0, 1)
	}
}

// shortage is as of the last sample. A volume that neither grows nor has a waiting write lacks nothing.
func (d *demand) shortage() shortage {
	if len(d.samples) == 0 {
		return shortage{}
	}
	now := d.samples[len(d.samples)-1]
	if spare := now.quotaBytes - now.usedBytes; now.quotaBytes > 0 {
		if s := d.shortageOf(now.at, now.quotaBytes, spare, spare); s.wantedBytes > 0 {
			s.ofQuota = true
			return s
		}
	}
	if now.at-d.samples[0].at < capacityMemory {
		return shortage{}
	}
	present, complete := int64(math.MinInt64), int64(math.MinInt64)
	for _, s := range d.samples {
		present, complete = max(present, s.poolBytes+s.headroom.PresentBytes), max(complete, s.poolBytes+s.headroom.CompleteBytes)
	}
	return d.shortageOf(now.at, present, present-now.poolBytes, complete-now.poolBytes)
}

// shortageOf applies one limit. present and complete are the spare bytes, as in group.Headroom. A member's
// absence ends, so it causes no deletion in advance.
func (d *demand) shortageOf(now time.Duration, capacityBytes, present, complete int64) shortage {
	ahead := max(min(int64(d.growth), capacityBytes/100*leadPercent), leastSpareBytes) - complete
	switch least := leastSpareBytes - present; {
	case least > 0 && within(d.waitedAt, now, waitingFor):
		return shortage{wantedBytes: max(least, ahead), leastBytes: least, blocks: true, stalled: now-d.stalledSince >= releaseSettle}
	case ahead > 0 && within(d.grewAt, now, growingFor):
		return shortage{wantedBytes: ahead, leastBytes: ahead}
	}
	return shortage{}
}
