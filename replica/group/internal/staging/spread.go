package staging

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"trinas/replica/group/internal/admit"
	"trinas/replica/group/internal/traffic"
	"trinas/replica/internal/flow"
)

const (
	// spreadsInFlight keeps both links of a relay busy: each has one write that is being sent, and one that waits.
	spreadsInFlight = 4
	// A call may take timeoutFactor times what the port has needed for so many bytes, within these bounds. A relay
	// has a lower one, because its failure costs no follower its place.
	timeoutFactor                            = 4
	shortestRelay, shortestCall, longestCall = 50 * time.Millisecond, 250 * time.Millisecond, 3 * time.Second
	// measuringFactor replaces timeoutFactor if a write is not staged, and its direct pushes only measure the port.
	// They have twice the bytes of a relay, so the write waits as long for either.
	measuringFactor = timeoutFactor / 2
	// restTime is how long a follower is left out after it has failed a step.
	restTime = 2 * time.Second
)

var (
	errSlowDisk = errors.New("its disk is far slower than the others")
	errSlowLink = errors.New("a write took far longer to reach it than usual")
)

// spreader gives the followers copies of writes, and knows which of them take part.
type spreader struct {
	ctx   context.Context
	opt   Options
	turns *admit.Queue // each spread counts as one byte

	mu           sync.Mutex
	route        traffic.Route
	hasRoute     bool
	sound        []*member // the route's followers that do not rest; never changed in place
	restUntil    map[uint64]time.Time
	sendingBytes int // of the calls in flight
	wholeBytes   int // of the own writes in flight that were not spread
	relays       relayChoice
}

// member is a follower for as long as it takes part.
type member struct {
	id  uint64
	ctx context.Context // ends the calls to it, so that they do not wait for a timeout each
	end context.CancelFunc
}

func newSpreader(ctx context.Context, opt Options) *spreader {
	s := &spreader{ctx: ctx, opt: opt, turns: admit.NewQueue(spreadsInFlight, nil), restUntil: map[uint64]time.Time{}}
	s.relays.ctx, s.relays.end = context.WithCancel(ctx)
	return s
}

func (s *spreader) setRoute(route traffic.Route) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.route, s.hasRoute = route, true; route.Congested {
		s.relays.noteCongestion()
	}
	s.updateMembers()
}

// updateMembers needs mu.
func (s *spreader) updateMembers() {
	takesPart := func(id uint64) bool { return slices.Contains(s.route.Sound, id) && !time.Now().Before(s.restUntil[id]) }
	var next []*member
	for _, m := range s.sound {
		if takesPart(m.id) {
			next = append(next, m)
		} else {
			m.end()
		}
	}
	for _, id := range s.route.Sound {
		if takesPart(id) && !slices.ContainsFunc(next, func(m *member) bool { return m.id == id }) {
			ctx, end := context.WithCancel(s.ctx)
			next = append(next, &member{id, ctx, end})
		}
	}
	s.sound = next
}

func (s *spreader) members() []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.sound
}

// leaveOut lets a follower rest. It gets whole entries meanwhile.
func (s *spreader) leaveOut(m *member, cause error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.ctx.Err() == nil {
		s.opt.Log.Debug("a secondary gets large writes through the log for a while", "peer", s.opt.NameOf(m.id), "err", cause)
		s.restUntil[m.id] = time.Now().Add(restTime)
		s.updateMembers()
	}
}

// reachesMajority reports whether commits need no follower that would get a staged write's data in its append. Small
// writes would wait behind whole batches there.
func (s *spreader) reachesMajority() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hasRoute && len(s.sound) >= s.route.Needed
}

func (s *spreader) noteWhole(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wholeBytes += bytes
}

// spread adds to a write's copies, and reports whether enough followers have one for a commit.
func (s *spreader) spread(ctx context.Context, w *Write, encoded []byte) bool {
	request := admit.Request{Image: w.file, Bytes: 1}
	if w.staged {
		request.Image = 0 // the window has let their images take turns
	}
	turn, err := s.turns.Enter(ctx, request, nil)
	if err != nil {
		return false
	}
	defer s.turns.Done(turn, false)
	if len(w.Copies.Holders) == 0 {
		w.Copies.Token = s.opt.Copies.NewToken()
	}
	ctx = flow.With(ctx, flow.ID{Volume: uint64(s.opt.Volume), File: uint64(w.file)})
	plan := s.plan(w, len(encoded))
	if plan.relay != nil {
		s.relay(ctx, plan, &w.Copies, encoded)
	} else {
		s.pushToEach(ctx, plan, &w.Copies, encoded)
	}
	return len(w.Copies.Holders) >= plan.needed
}

// spreadPlan is the way of one write.
type spreadPlan struct {
	to        []*member
	relay     context.Context // if not nil, the first of to passes the write on to the second
	needed    int
	loadBytes int           // that the port has to send until the write is through; 0 if appends make that uncertain
	factor    time.Duration // a call is late after so many times its usual duration
	timeout   time.Duration
}

// plan counts the write's calls as being in flight.
func (s *spreader) plan(w *Write, bytes int) spreadPlan {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := spreadPlan{needed: s.route.Needed, factor: timeoutFactor}
	p.to = slices.DeleteFunc(slices.Clone(s.sound), func(m *member) bool { return slices.Contains(w.Copies.Holders, m.id) })
	calls, shortest := len(p.to), shortestCall
	switch mayRelay := w.own && s.mayRelay(w.staged); {
	case mayRelay && s.relays.knowsDirectSpeed():
		if p.to[0].id != s.route.First {
			slices.Reverse(p.to)
		}
		p.relay, calls, shortest = s.relays.ctx, 1, shortestRelay
	case mayRelay && !w.staged:
		p.factor = measuringFactor
	case !w.staged:
		p.to, calls = nil, 0
	}
	s.sendingBytes += calls * bytes
	appendBytes := s.wholeBytes * len(s.sound)
	if p.timeout = longestCall; appendBytes <= s.sendingBytes/2 {
		p.loadBytes = s.sendingBytes
	}
	if usual, known := s.relays.direct.timeFor(max(s.sendingBytes, spreadsInFlight*calls*bytes) + appendBytes/timeoutFactor); known {
		p.timeout = min(max(p.factor*usual, shortest), longestCall)
	}
	return p
}

// pushToEach returns when all calls have ended. The first to end shows the speed of the leader's port.
//
// The plan's timeout applies only once a commit has enough copies. If all followers are late, the port has become slower,
// and whole entries would only add to its load.
func (s *spreader) pushToEach(ctx context.Context, plan spreadPlan, c *Copies, encoded []byte) {
	began, measured := time.Now(), plan.loadBytes == 0
	inTime, expire := context.WithCancel(ctx)
	defer expire()
	timer := time.AfterFunc(longestCall, expire)
	defer timer.Stop()
	if len(c.Holders) >= plan.needed {
		timer.Reset(plan.timeout)
	}
	push := func(m *member) {
		calling, cancel := context.WithCancel(inTime)
		defer cancel()
		defer context.AfterFunc(m.ctx, cancel)()
		err := s.opt.Peers.Push(calling, m.id, 0, c.Token, encoded)
		took, late := time.Since(began), err != nil && inTime.Err() != nil && ctx.Err() == nil
		if late {
			err = errSlowLink
		}
		if err != nil && ctx.Err() == nil {
			s.leaveOut(m, err)
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.sendingBytes -= len(encoded); err == nil {
			if c.Holders = append(c.Holders, m.id); len(c.Holders) == plan.needed {
				timer.Reset(min(max(plan.timeout, plan.factor*took), longestCall) - took)
			}
		}
		if !measured && (err == nil || late) {
			measured = true
			s.relays.noteDirect(plan.loadBytes, took)
		}
	}
	var calls sync.WaitGroup
	for i, m := range plan.to {
		if i+1 < len(plan.to) {
			calls.Go(func() { push(m) })
		} else {
			push(m)
		}
	}
	calls.Wait()
}

// within returns a context that ends with either of two, or after a timeout.
func within(ctx, other context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	both, cancel := context.WithTimeout(ctx, timeout)
	stop := context.AfterFunc(other, cancel)
	return both, func() { stop(); cancel() }
}
