package request

import (
	"sync"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// A request that finds no primary waits. Once a volume has had no primary for OutageAfter, the
// caller is asked whether to keep waiting (volume.Op.OnHold). A failover takes far less time. For a
// request that arrives later in the outage, the caller is asked after the first HoldTries attempts,
// which take about 15 ms.
const (
	OutageAfter = 2 * time.Second
	HoldTries   = 3
	// outageGap ends an outage that no request has observed for this long, because the volume's
	// state is then unknown. Waiting requests retry at least every retryMost (group/calls.go).
	outageGap = time.Second
)

// Outages records since when each volume has had no primary, as observed by this node's requests.
// This works on nodes with and without a replica, and for any cause that keeps requests from the
// primary.
type Outages struct {
	mu       sync.Mutex
	byVolume map[volume.ID]primaryOutage
}

// primaryOutage holds the times, on the node's clock, of the first and the last of a series of requests
// that found no primary.
type primaryOutage struct{ since, last time.Duration }

// Observe records that a request has just found no primary, and returns the duration of the outage.
func (o *Outages) Observe(vol volume.ID, now time.Duration) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	was, known := o.byVolume[vol]
	if !known || now-was.last > outageGap {
		was.since = now
	}
	if o.byVolume == nil || len(o.byVolume) > cluster.MaxVolumes { // drops deleted volumes
		o.byVolume = map[volume.ID]primaryOutage{}
	}
	o.byVolume[vol] = primaryOutage{since: was.since, last: now}
	return now - was.since
}

// Lasted returns the duration of the outage that other requests have observed, or 0.
func (o *Outages) Lasted(vol volume.ID, now time.Duration) time.Duration {
	o.mu.Lock()
	defer o.mu.Unlock()
	if was, known := o.byVolume[vol]; known && now-was.last <= outageGap {
		return now - was.since
	}
	return 0
}

// End clears a volume's outage after a request was answered.
func (o *Outages) End(vol volume.ID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.byVolume, vol)
}
