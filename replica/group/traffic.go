package group

import (
	"sort"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/tracker"

	"trinas/replica/group/internal/admit"
	"trinas/replica/internal/backlog"
)

// At each tick, the leader decides how the members are to forward writes (forwardingAdvice), from the large
// entries of the last half second.
//
// References let the origin of a write acknowledge it first, so commits no longer wait for the member that
// needs the data. Large writes are therefore slowed down to that member's speed while it lags. If it cannot set
// the pace, references end, and all followers get the same bytes.

const (
	// A member lags if it lacks entries that were committed at the previous tick, or paceLagBytes of committed ones.
	paceLagBytes = lagBytes / 4
	// catchUpShare is the part of a lagging member's speed that new large writes get.
	catchUpShare = 0.75
	// A member does not set the pace if it takes the log backlog.Outlier times slower than that grows, if it
	// has taken nothing for lagTicks, or if it has missed silentBeats heartbeats.
	silentBeats = 3

	// busyBytesPerSecond is the traffic below which nothing is paced or pushed.
	busyBytesPerSecond = 256 << 10
	// pushTime is how long pushes continue after a large write has had to wait. A push delays its write by a
	// round trip, which pays off only if there is a queue.
	pushTime = 2 * time.Second
	// maxLargeEntries bounds traffic.large. A member that is further behind does not set the pace.
	maxLargeEntries = 4096
)

// traffic is a leader's record of its large entries. Raft loop owner only.
type traffic struct {
	large     []largeEntry // the latest ones, after a first that only marks the start
	own       rate         // of the entries that no member has a copy of
	committed rate
	commit    uint64 // the commit index at the previous tick
}

type largeEntry struct {
	index      uint64
	totalBytes uint64 // of all large entries up to this one
}

// memberTraffic is a member's part of that record.
type memberTraffic struct {
	forwarded, acknowledged rate
	match                   uint64 // at the previous tick
	stalledTicks            int    // for how long it has lagged without any progress
	state                   followerState
	advice                  forwardingAdvice
}

type followerState int

const (
	absent    followerState = iota // unreachable, or a witness
	keepingUp                      // it has what was committed a moment ago
	lagging                        // it sets the pace
	farBehind                      // it resyncs, catches up, or is too slow to set the pace
)

// rate is a moving average over about five ticks.
type rate struct {
	bytes     uint64 // since the previous tick
	perSecond float64
}

// tick returns the rate since the previous tick.
func (r *rate) tick(every time.Duration) (latest float64) {
	latest, r.bytes = float64(r.bytes)/every.Seconds(), 0
	r.perSecond += (latest - r.perSecond) / 5
	return latest
}

// begin starts the record of a leadership, at its first commit index.
func (t *traffic) begin(index uint64) {
	*t = traffic{large: append(t.large[:0], largeEntry{index: index}), commit: index}
}

// bytesBetween returns the size of the recorded entries after from, and up to to.
func (t *traffic) bytesBetween(from, to uint64) uint64 {
	upTo := func(index uint64) uint64 {
		after := sort.Search(len(t.large), func(i int) bool { return t.large[i].index > index })
		return t.large[max(after-1, 0)].totalBytes
	}
	return upTo(max(from, to)) - upTo(from)
}

// noteLargeEntry records an entry if it is large. origin is the member that has a copy, or 0.
func (g *Group) noteLargeEntry(index uint64, bytes int, origin uint64) {
	t := &g.traffic
	if bytes < admit.LargeBytes {
		return
	}
	t.large = append(t.large, largeEntry{index, t.large[len(t.large)-1].totalBytes + uint64(bytes)})
	t.large = t.large[max(len(t.large)-maxLargeEntries, 0):]
	if m := g.members[origin]; m != nil {
		m.leadership.traffic.forwarded.bytes += uint64(bytes)
	} else {
		t.own.bytes += uint64(bytes)
	}
}

// directTraffic sets the members' advice, and the pace of large writes. The leader calls it on each tick.
func (g *Group) directTraffic(now time.Duration) {
	if g.Volume == nil {
		return
	}
	t, commit := &g.traffic, g.earlyApply.committed
	t.committed.bytes = t.bytesBetween(t.commit, commit)
	t.committed.tick(g.opt.Heartbeat)
	t.own.tick(g.opt.Heartbeat)

	followers, worst, forwarded, pace := make([]uint64, 0, 8), absent, 0.0, 0.0
	g.raft.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if id == g.self || g.host.IsWitness(id) {
			return
		}
		speed := g.judgeFollower(id, &pr, now)
		m := &g.member(id).leadership.traffic
		followers, worst, forwarded = append(followers, id), max(worst, m.state), forwarded+m.forwarded.perSecond
		if m.state == lagging && speed > 0 && (pace == 0 || speed < pace) {
			pace = speed
		}
	})
	for _, id := range followers {
		g.member(id).leadership.traffic.advice = g.advise(id, followers, worst, forwarded)
	}
	if t.commit = commit; forwarded < busyBytesPerSecond {
		pace = 0 // without references, no follower has an advantage
	}
	g.proposed.queue.LimitLargeWrites(pace * catchUpShare)
}

// judgeFollower updates a member's state, and returns the bytes per second at which it takes large entries.
func (g *Group) judgeFollower(id uint64, pr *tracker.Progress, now time.Duration) (speed float64) {
	t, member := &g.traffic, g.member(id)
	l, m := &member.leadership, &member.leadership.traffic
	g.dropOldReferences(l)
	m.forwarded.tick(g.opt.Heartbeat)
	m.acknowledged.bytes = t.bytesBetween(m.match, pr.Match)
	speed = max(m.acknowledged.tick(g.opt.Heartbeat), m.acknowledged.perSecond)

	lags := pr.Match < t.commit || t.bytesBetween(pr.Match, g.earlyApply.committed) >= paceLagBytes
	if m.stalledTicks++; !lags || pr.Match != m.match {
		m.stalledTicks = 0
	}
	switch m.match = pr.Match; {
	case !g.alive(id, now):
		m.state = absent
	case !lags:
		m.state = keepingUp
	case pr.IsLearner, pr.State == tracker.StateSnapshot, l.resyncing, pr.Match < t.large[0].index,
		l.slowLog, l.diskStalled, isLinkFaulty(g.host, id), !member.heardWithin(silentBeats*g.opt.Heartbeat, now),
		m.stalledTicks >= lagTicks, speed*backlog.Outlier < t.committed.perSecond:
		m.state = farBehind
	default:
		m.state = lagging
	}
	return speed
}

// advise returns a member's advice. worst is the state of the follower that is furthest behind, and forwarded
// the rate of the large writes of all followers.
func (g *Group) advise(id uint64, followers []uint64, worst followerState, forwarded float64) (a forwardingAdvice) {
	switch worst {
	case farBehind:
		return a
	case lagging:
		a.leastBytes = admit.LargeBytes // small writes are not paced
	default:
		a.leastBytes = blockBytes
	}
	for _, other := range followers {
		if l := &g.member(other).leadership; other != id && l.keepsCopies && l.traffic.state != absent {
			a.third = other
			break
		}
	}
	// Without pushes, this node sends its own writes twice and the forwarded ones once. A push doubles what
	// the origin sends. So it helps if this node's port is then still the busier one.
	l := &g.member(id).leadership
	here, there := 2*g.traffic.own.perSecond+forwarded, 2*l.traffic.forwarded.perSecond
	if g.opt.PortBytesPerSecond > 0 && l.portBytesPerSecond > 0 {
		there *= float64(g.opt.PortBytesPerSecond) / float64(l.portBytesPerSecond)
	}
	a.push = a.third != 0 && here > max(there, busyBytesPerSecond) && g.proposed.queue.LargeWritesWaited(pushTime)
	return a
}
