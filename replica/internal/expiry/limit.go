package expiry

import (
	"context"
	"slices"
	"sync"
	"time"

	"trinas/replica/internal/local"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

// Each limit has one owner, which keeps a margin free below it. That of a pool is its own node: only it has all of the
// pool's volumes, and a history that no handover interrupts. That of a quota is the volume's primary.
//
// Nothing is deleted while the volumes are idle, so an admin can still correct a quota, or remove another program's files.

const (
	// planEvery is the least pause between two plans for a limit. After a slow plan, the pause is planPauseFactor
	// times its duration. That is cut to capacityMemory if the plan has helped.
	planEvery       = time.Second
	planPauseFactor = 4
	// releaseSettle is how long the space of a deletion may take to show up as free.
	releaseSettle = 30 * time.Second
	// demandLasts is how long a volume counts as growing, or a write as waiting.
	demandLasts = 5 * time.Second
)

// limit is a pool of this node, or a quota. Times are on the node's clock, and 0 is never.
type limit struct {
	mu        sync.Mutex
	gauge     gauge
	demandAt  time.Duration // when guests last wanted more space
	helpAt    time.Duration // when there last was old data to delete, or enough on its way out
	isFutile  bool          // the last plan could not make space for a write
	planning  bool
	planAfter time.Duration
}

func within(then, now, span time.Duration) bool { return then != 0 && now-then < span }

// mayFree reports whether a write that meets the limit should wait, and notes that demand.
func (l *limit) mayFree(now time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.demandAt = max(now, 1)
	return !l.isFutile && within(l.helpAt, now, releaseSettle)
}

func (l *limit) shortage(usedBytes int64) shortage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.gauge.shortage(usedBytes)
}

// usage describes the volumes that share a limit.
type usage struct {
	volumes    []*local.Replica
	usedBytes  int64
	hasOldData bool
}

// observation is the input of one step for a limit.
type observation struct {
	usage
	applies       bool // false: there is no such limit, or another node owns it
	capacityBytes int64
	memory        time.Duration
	logBytes      int64
	ignoresGrowth bool // only a waiting write is a demand for space
	losesReplicas bool // that is a demand too
}

func usedBytesOf(volumes []*local.Replica) (sum int64) {
	for _, g := range volumes {
		sum += int64(g.Volume.UsedBytes())
	}
	return sum
}

func (x *Expirer) usageOf(volumes ...*local.Replica) usage {
	return usage{volumes, usedBytesOf(volumes), slices.ContainsFunc(volumes, x.hasOldData)}
}

func (x *Expirer) watchPool(ctx context.Context, p *pool.Pool, u usage) {
	space := x.Space.Of(p)
	capacity, logBytes := space.Capacity()
	x.watch(ctx, x.pools.of(p), observation{usage: u, applies: space.TotalBytes() > 0, capacityBytes: capacity,
		logBytes: logBytes, memory: capacityMemory, losesReplicas: space.Free().Bytes() < x.Space.ReserveBytes/2})
}

func (x *Expirer) watchQuota(ctx context.Context, g *local.Replica) {
	quota := int64(x.Cluster.Quota(volume.ID(g.ID)))
	x.watch(ctx, &x.volumes.of(g).quota,
		observation{usage: x.usageOf(g), applies: quota > 0 && g.Leads(), capacityBytes: quota})
}

// watchOlderNodes lets a primary stand in for members of release 0.7.0 or older, which free no space for themselves.
func (x *Expirer) watchOlderNodes(ctx context.Context, g *local.Replica) {
	u := x.usageOf(g)
	x.watch(ctx, &x.volumes.of(g).olderNodes, observation{usage: u, applies: g.Leads(),
		capacityBytes: u.usedBytes + g.Headroom().PresentBytes, memory: capacityMemory, ignoresGrowth: true})
}

// watch takes a sample, and starts a plan if the limit's margin is in use.
func (x *Expirer) watch(ctx context.Context, l *limit, o observation) {
	s := sample{at: max(x.Clock(), 1), usedBytes: o.usedBytes, capacityBytes: o.capacityBytes, logBytes: o.logBytes}
	l.mu.Lock()
	defer l.mu.Unlock()
	if o.hasOldData { // also on a secondary, which may take over between a deletion and the return of that space
		l.helpAt = s.at
	}
	if !o.applies {
		l.gauge, l.isFutile = gauge{}, false
		return
	}
	if o.losesReplicas || !o.ignoresGrowth && l.gauge.ready && s.usedBytes > l.gauge.last().usedBytes {
		l.demandAt = s.at
	}
	l.gauge.memory = o.memory
	l.gauge.add(s)
	isDemanded := within(l.demandAt, s.at, demandLasts)
	if !isDemanded || l.isFutile {
		l.gauge.progressAt = s.at // nothing is being freed, so nothing has stalled
	}
	switch {
	case l.gauge.shortage(s.usedBytes).wantedBytes == 0, !isDemanded:
		l.isFutile = false
	case !l.planning && s.at >= l.planAfter:
		l.planning = true
		x.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, roundLimit)
			defer cancel()
			sources := x.currentSources(ctx, o.volumes)
			began := x.Clock() // the wait for a volume is no work
			result := x.evict(ctx, l, sources)
			l.endPlan(began, x.Clock(), result)
		})
	}
}

func (l *limit) endPlan(began, ended time.Duration, result outcome) {
	l.mu.Lock()
	defer l.mu.Unlock()
	pause := max(planEvery, planPauseFactor*(ended-began))
	if result == spaceComes {
		l.helpAt, pause = ended, min(pause, capacityMemory)
	}
	l.planning, l.planAfter, l.isFutile = false, ended+pause, result == futile
}
