// Package traffic decides how a volume's followers forward their writes, which of them get copies ahead of the log, and how fast
// large writes may be. It judges by the large entries of the last half second.
//
// References let the origin of a write acknowledge it first, so commits do not wait for the follower that needs the
// data. Large writes are therefore paced if that follower's backlog grows. If it is too slow to set the pace,
// references end, and all followers get the same bytes.
//
// The package must never read a clock or do I/O. Floor 2.
package traffic

import (
	"sort"
	"time"

	"trinas/replica/disk"
	"trinas/replica/group/internal/admit"
	"trinas/replica/internal/backlog"
)

const (
	// A follower does not set the pace if it has taken nothing for stalledTicks, or if it takes the log
	// backlog.Outlier times slower than that grows.
	stalledTicks = 5
	// busyBytesPerSecond is the traffic below which nothing is paced or pushed.
	busyBytesPerSecond = 256 << 10
	// maxLargeEntries bounds Director.large. A follower that is further behind does not set the pace.
	maxLargeEntries = 4096
)

// Advice is what a leader's heartbeat tells a follower about the writes that it forwards. The zero value, as from a
// release up to 0.5.0, asks for no copies.
type Advice struct {
	LeastBytes uint64 // a write of this size or more should have a copy; 0: none should
	Third      uint64 // another follower that keeps up with the log, or 0
	Push       bool   // large writes should go to Third as well
}

// Follower has the facts about a follower with data.
type Follower struct {
	ID, Match          uint64
	Alive              bool
	Impaired           bool  // it has a known fault, resyncs or has no vote, so guests must not wait for it
	KeepsCopies        bool  // it understands references
	Relays             bool  // it can push the leader's writes to another follower
	Congested          bool  // data for it waits for the link
	OnFallback         bool  // a fallback link carries its traffic
	PortBytesPerSecond int64 // 0: unknown
}

// Director is the record of one leadership. It is not safe for concurrent use.
type Director struct {
	every              time.Duration // between two ticks
	portBytesPerSecond int64

	large     []largeEntry // the latest ones, after a first that only marks the start
	own       rate         // of the entries that have no origin
	committed rate
	commit    uint64 // the commit index at the previous tick
	followers map[uint64]*record

	recentCommits [behindTicks]uint64 // at the latest ticks, the oldest first
	count         int                 // of the followers at the previous tick
}

type largeEntry struct {
	index      uint64
	totalBytes uint64 // of all large entries up to this one
}

// record is a follower's history.
type record struct {
	forwarded    rate
	acknowledged speedMeter
	match        uint64 // at the previous tick
	stalled      int    // for how many ticks it has lagged without any progress
	state        state
	pace         pace
	advice       Advice
}

type state int

const (
	absent    state = iota
	keepingUp       // it has what was committed a moment ago
	lagging         // it may set the pace
	farBehind       // it resyncs, catches up, or is too slow to set the pace
)

// rate is a moving average over about five ticks.
type rate struct {
	bytes     uint64 // since the previous tick
	perSecond float64
}

// tick returns the rate since the previous tick, or the average if that is higher.
func (r *rate) tick(every time.Duration) float64 {
	latest := float64(r.bytes) / every.Seconds()
	r.bytes, r.perSecond = 0, r.perSecond+(latest-r.perSecond)/5
	return max(latest, r.perSecond)
}

// speedMeter measures how fast a follower takes entries. It leaves out the time before it last had nothing to take.
type speedMeter struct {
	bytes [roundTicks]uint64 // of the latest ticks, the newest first
	ticks int                // how many of those count
}

func (m *speedMeter) tick(every time.Duration, bytes uint64, caughtUp bool) (bytesPerSecond float64) {
	copy(m.bytes[1:], m.bytes[:])
	m.bytes[0], m.ticks = bytes, min(m.ticks+1, roundTicks)
	for _, n := range m.bytes[:m.ticks] {
		bytesPerSecond += float64(n) / every.Seconds() / float64(m.ticks)
	}
	if caughtUp || bytesPerSecond == 0 {
		m.ticks = 0
	}
	return bytesPerSecond
}

// NewDirector begins a leadership at its first commit index.
func NewDirector(commit uint64, every time.Duration, portBytesPerSecond int64) *Director {
	return &Director{every: every, portBytesPerSecond: portBytesPerSecond, large: []largeEntry{{index: commit}}, commit: commit,
		followers: map[uint64]*record{}}
}

func (d *Director) record(id uint64) *record {
	if d.followers[id] == nil {
		d.followers[id] = &record{}
	}
	return d.followers[id]
}

// NoteEntry records an appended entry. origin is the follower that has forwarded it and kept a copy, or 0.
// stored says that all followers have stored its data, so that it is no backlog for any.
func (d *Director) NoteEntry(index uint64, bytes int, origin uint64, stored bool) {
	if bytes < admit.LargeBytes {
		return
	}
	if !stored {
		d.large = append(d.large, largeEntry{index, d.large[len(d.large)-1].totalBytes + uint64(bytes)})
		d.large = d.large[max(len(d.large)-maxLargeEntries, 0):]
	}
	if origin != 0 {
		d.record(origin).forwarded.bytes += uint64(bytes)
	} else {
		d.own.bytes += uint64(bytes)
	}
}

// bytesBetween returns the size of the recorded entries after from, and up to to.
func (d *Director) bytesBetween(from, to uint64) uint64 {
	upTo := func(index uint64) uint64 {
		after := sort.Search(len(d.large), func(i int) bool { return d.large[i].index > index })
		return d.large[max(after-1, 0)].totalBytes
	}
	return upTo(max(from, to)) - upTo(from)
}

// Tick updates the advice. It returns the limit for large writes and the follower that sets it, or zeros. queued says
// that large writes have lately waited for each other.
func (d *Director) Tick(commit uint64, followers []Follower, queued bool) (bytesPerSecond float64, slowest uint64) {
	d.committed.bytes = d.bytesBetween(d.commit, commit)
	written := d.committed.tick(d.every)
	d.own.tick(d.every)
	copy(d.recentCommits[:], d.recentCommits[1:])
	d.recentCommits[behindTicks-1], d.count = commit, len(followers)

	worst, forwarded := absent, 0.0
	for _, f := range followers {
		r := d.record(f.ID)
		r.state = d.judge(f, commit, written)
		worst = max(worst, r.state)
		forwarded += r.forwarded.perSecond
		if limit := r.pace.limit; limit > 0 && (slowest == 0 || limit < bytesPerSecond) {
			bytesPerSecond, slowest = limit, f.ID
		}
	}
	for _, f := range followers {
		a := advise(f, followers, worst)
		a.Push = a.Third != 0 && queued && d.pushHelps(f, forwarded)
		d.record(f.ID).advice = a
	}
	if d.commit = commit; forwarded < busyBytesPerSecond {
		return 0, 0 // without references, no follower has an advantage
	}
	return bytesPerSecond, slowest
}

// Followers returns the number of followers with data as of the last tick.
func (d *Director) Followers() int { return d.count }

// Advice returns a member's advice as of the last tick.
func (d *Director) Advice(id uint64) Advice { return d.record(id).advice }

// judge updates a follower's record and its pace.
func (d *Director) judge(f Follower, commit uint64, written float64) state {
	r := d.record(f.ID)
	r.forwarded.tick(d.every)
	lacks := d.bytesBetween(f.Match, commit)
	speed := r.acknowledged.tick(d.every, d.bytesBetween(r.match, f.Match), lacks == 0)

	lags := f.Match < d.commit || lacks >= slackBytes
	if r.stalled++; !lags || f.Match != r.match {
		r.stalled = 0
	}
	switch r.match = f.Match; {
	case !f.Alive:
		r.pace = pace{}
		return absent
	case lags && (f.Impaired || f.Match < d.large[0].index || r.stalled >= stalledTicks || speed*backlog.Outlier < written):
		r.pace.lift()
		return farBehind
	}
	if r.pace.tick(d.every, float64(lacks), speed, written); lags {
		return lagging
	}
	return keepingUp
}

// advise returns a follower's advice without Push. worst is the state of the one that is furthest behind.
func advise(f Follower, followers []Follower, worst state) (a Advice) {
	switch worst {
	case farBehind:
		return a
	case lagging:
		a.LeastBytes = admit.LargeBytes // small writes are not paced
	default:
		a.LeastBytes = disk.BlockBytes
	}
	for _, other := range followers {
		if other.ID != f.ID && other.KeepsCopies && other.Alive {
			a.Third = other.ID
			break
		}
	}
	return a
}

// pushHelps compares the ports' loads. Without pushes, the leader sends its own writes twice and the forwarded ones
// once. A push doubles what the origin sends. So it helps if the leader's port is then still the busier one.
func (d *Director) pushHelps(origin Follower, forwarded float64) bool {
	here, there := 2*d.own.perSecond+forwarded, 2*d.record(origin.ID).forwarded.perSecond
	if d.portBytesPerSecond > 0 && origin.PortBytesPerSecond > 0 {
		there *= float64(d.portBytesPerSecond) / float64(origin.PortBytesPerSecond)
	}
	return here > max(there, busyBytesPerSecond)
}
