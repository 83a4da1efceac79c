package staging

import (
	"context"
	"errors"
	"time"
)

// A leader that sends each write to both followers gives its guests half a port. So it relays its own writes: it
// pushes each to one follower, which pushes it to the other. That does not help if each follower is behind a
// port of its own, or if one is slow. So relays continue only while they are faster than the direct pushes were.

const (
	// Relays need so many own writes at a time, within depthTime. A staged write is spread in any case, so it gains from
	// two on. Any other pays a round trip, and a guest's single write may arrive as two. Only a queue shows a route's speed.
	pairDepth, queueDepth = 2, 3
	depthTime             = 200 * time.Millisecond
	// The direct speed is taken from directPushes writes, and used for speedTime. A congestion is remembered as long.
	directPushes = 4
	speedTime    = 30 * time.Second
	// judgedRelays is the number of relays whose speed is compared with it.
	judgedRelays = 16
	// The pause after relays have failed or not helped doubles between these bounds.
	shortestPause, longestPause = 500 * time.Millisecond, 30 * time.Second
)

var errNoGain = errors.New("relays are no faster")

// relayChoice has the facts that decide whether a write is relayed. Guarded by spreader.mu.
type relayChoice struct {
	ownWrites   int                       // in the pipeline
	depthAt     [queueDepth + 1]time.Time // when it last had each value, or more
	congestedAt time.Time

	direct, relayed speed
	directUntil     time.Time // when direct expires

	pause    time.Duration
	resumeAt time.Time
	ctx      context.Context // ends the relays in flight when one fails
	end      context.CancelFunc
}

// speed sums up some calls: what the port had to send until each was through, and how long each took.
type speed struct {
	calls int
	bytes float64
	took  time.Duration
}

func (s *speed) add(bytes int, took time.Duration) {
	*s = speed{s.calls + 1, s.bytes + float64(bytes), s.took + took}
}

func (s *speed) timeFor(bytes int) (took time.Duration, known bool) {
	return time.Duration(float64(s.took) * float64(bytes) / max(s.bytes, 1)), s.bytes > 0
}

// noteDirect records a direct push. The earlier ones count less and less, and not at all once they have expired.
func (r *relayChoice) noteDirect(loadBytes int, took time.Duration) {
	if r.direct.calls == 0 && !r.knowsDirectSpeed() {
		r.direct = speed{}
	}
	r.direct.bytes, r.direct.took = r.direct.bytes*3/4, r.direct.took*3/4
	if r.direct.add(loadBytes, took); r.direct.calls >= directPushes {
		r.direct.calls, r.directUntil = 0, time.Now().Add(speedTime)
	}
}

func (r *relayChoice) knowsDirectSpeed() bool { return time.Now().Before(r.directUntil) }

// noteCongestion starts over if the port has just become the limit: earlier relays had nothing to gain.
func (r *relayChoice) noteCongestion() {
	if time.Since(r.congestedAt) >= speedTime {
		r.restartAfter(0)
	}
	r.congestedAt = time.Now()
}

func (s *spreader) noteOwnWrite(change int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	r := &s.relays
	r.depthAt[min(r.ownWrites, queueDepth)] = time.Now()
	r.ownWrites += change
}

func (r *relayChoice) hasDepth(depth int) bool {
	return r.ownWrites >= depth || time.Since(r.depthAt[depth]) < depthTime || time.Since(r.depthAt[queueDepth]) < depthTime
}

// mayRelay reports whether an own write may be relayed. It needs mu.
func (s *spreader) mayRelay(staged bool) bool {
	r := &s.relays
	if s.route.First == 0 || len(s.sound) != 2 || time.Now().Before(r.resumeAt) {
		return false
	}
	if staged {
		return r.hasDepth(pairDepth)
	}
	return r.hasDepth(queueDepth) && time.Since(r.congestedAt) < speedTime
}

// wantsRelay reports whether an own write should be spread although it is not staged.
func (s *spreader) wantsRelay() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mayRelay(false)
}

// relay gives both followers a copy, or none that the write can rely on.
func (s *spreader) relay(ctx context.Context, plan spreadPlan, c *Copies, encoded []byte) {
	calling, cancel := within(ctx, plan.relay, plan.timeout)
	defer cancel()
	began, first, second := time.Now(), plan.to[0].id, plan.to[1].id
	err := s.opt.Peers.Push(calling, first, second, c.Token, encoded)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sendingBytes -= len(encoded); err == nil {
		c.Holders = []uint64{first, second}
	}
	if err == nil && plan.loadBytes > 0 && s.relays.hasDepth(queueDepth) {
		err = s.relays.noteRelayed(plan.loadBytes, time.Since(began))
	}
	if err != nil && ctx.Err() == nil && plan.relay.Err() == nil {
		s.opt.Log.Debug("the primary sends large writes to each secondary for a while", "peer", s.opt.NameOf(first), "err", err)
		s.relays.beginPause()
		if err != errNoGain {
			s.relays.end()
			s.relays.ctx, s.relays.end = context.WithCancel(s.ctx)
		}
	}
}

// noteRelayed returns errNoGain if the latest relays were slower than sending each byte twice.
func (r *relayChoice) noteRelayed(loadBytes int, took time.Duration) error {
	if r.relayed.add(loadBytes, took); r.relayed.calls < judgedRelays {
		return nil
	}
	if direct, _ := r.direct.timeFor(2 * int(r.relayed.bytes)); r.relayed.took > direct {
		return errNoGain
	}
	r.relayed, r.pause = speed{}, 0
	return nil
}

// beginPause does nothing during a pause, because the relays that were in flight then fail for the same cause.
func (r *relayChoice) beginPause() {
	switch resumed := time.Since(r.resumeAt); {
	case resumed > longestPause:
		r.restartAfter(shortestPause)
	case resumed >= 0:
		r.restartAfter(min(max(2*r.pause, shortestPause), longestPause))
	}
}

// restartAfter also has the direct speed measured again, because the port may have got other work.
func (r *relayChoice) restartAfter(pause time.Duration) {
	r.pause, r.resumeAt = pause, time.Now().Add(pause)
	r.relayed, r.direct.calls, r.directUntil = speed{}, 0, time.Time{}
}
