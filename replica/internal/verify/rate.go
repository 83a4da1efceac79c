package verify

import (
	"cmp"
	"time"
)

// unscheduledInterval stands in for the interval if verifications run only on request.
const unscheduledInterval = 7 * 24 * time.Hour

// RateFor returns the bytes per second at which dataBytes are verified in half of interval. The
// other half allows for pauses, and for a disk that is busy with guests.
func RateFor(dataBytes uint64, interval time.Duration) int64 {
	return int64(2 * float64(dataBytes) / cmp.Or(interval, unscheduledInterval).Seconds())
}

// bytesPerSecond returns the current rate limit, or 0 for none. A verification can take days, so
// the limit follows the data while it runs.
func (p *pass) bytesPerSecond() int64 {
	if time.Since(p.rated) >= notePeriod {
		p.rate, p.rated = p.vf.Rate(p.g.Pool), time.Now()
	}
	return p.rate
}

// Rate returns the bytes per second that a verification may read in a pool, or 0 for no limit.
func (vf *Verifier) Rate(pool string) int64 {
	if !vf.FollowsData || vf.BytesPerSecond == 0 {
		return vf.BytesPerSecond
	}
	return max(vf.BytesPerSecond, RateFor(vf.dataBytes(pool), vf.Interval))
}

// dataBytes returns the allocated bytes of this node's replicas in a pool. They all count, because
// the node may lead them all, and then verifies them one after the other.
func (vf *Verifier) dataBytes(pool string) (n uint64) {
	for _, g := range vf.Host.Replicas() {
		if g.Volume != nil && g.Pool == pool {
			n += g.Volume.Stat().UsedBytes
		}
	}
	return n
}
