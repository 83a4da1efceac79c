package mirror

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

const (
	retryAfter = 5 * time.Second
	// shortTransfers run at once. One that needs more than a short stream for a disk gives up its
	// place, and continues in longStreams, so that it cannot delay the other guests.
	shortTransfers = 8
	longStreams    = 4
	firstCopies    = 2 // that run at once
)

// puller does the work of one mirror, on its volume's primary. All that it must not forget is in the
// volume, so the next primary continues where it stopped.
type puller struct {
	pair
	service     *Service
	client      *client
	cancel      context.CancelFunc
	ended       chan struct{}
	loaded      atomic.Bool // guests is known
	wake        chan struct{}
	short, long chan struct{}
	replied     time.Time // the source's time at the last report; only keepContact uses it
	dataBytes   atomic.Uint64
	writing     atomic.Int64 // bytes that are being written

	mu       sync.Mutex
	settings mirrorSettings
	contact  time.Time
	err      error // of the last contact
	guests   map[string]*guestState
}

// knownGuests is guestsFile.
type knownGuests struct {
	Contact time.Time             `json:"contact"`
	Guests  map[string]knownGuest `json:"guests"`
}

type knownGuest struct {
	offeredGuest
	Removed bool      `json:"removed,omitempty"`
	AsOf    time.Time `json:"as_of,omitzero"` // when its newest copy last equalled it
}

// guestState is guarded by its puller's mu.
type guestState struct {
	knownGuest
	copies        int
	newest        point
	taken, untold bool

	busy, first  bool // a transfer runs; it is for the first copy
	percent      int
	next         time.Time
	err          error // of the last transfer
	failingSince time.Time
	final        time.Time // a handover needs a copy that is not older
	finalErrs    int       // how often that has failed
	finalErr     error

	check checkState
}

// finalTries is how often the last pull of a handover is tried.
const finalTries = 3

func (g *guestState) isFinalDue() bool { return g.AsOf.Before(g.final) && g.finalErrs < finalTries }

func (s *Service) newPuller(m mirror, cancel context.CancelFunc) *puller {
	p := &puller{pair: m.pair, service: s, client: s.newClient(m.settings.Addresses, m.mirrorKeys), cancel: cancel,
		ended: make(chan struct{}), wake: make(chan struct{}, 1),
		short: make(chan struct{}, shortTransfers), long: make(chan struct{}, longStreams), guests: map[string]*guestState{}}
	p.configure(m.settings)
	return p
}

func (p *puller) configure(settings mirrorSettings) {
	p.client.configure(settings)
	p.mu.Lock()
	defer p.mu.Unlock()
	if settings.EverySec < p.settings.EverySec {
		for _, g := range p.guests {
			g.next = time.Time{}
		}
	}
	p.settings = settings
}

func (p *puller) currentSettings() mirrorSettings {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.settings
}

// update changes a guest's state, and has the scheduler look at it.
func (p *puller) update(id string, change func(*guestState)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(p.guest(id))
	p.wakeUp()
}

func (p *puller) wakeUp() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// guest needs mu.
func (p *puller) guest(id string) *guestState {
	if p.guests[id] == nil {
		p.guests[id] = &guestState{knownGuest: knownGuest{offeredGuest: offeredGuest{Guest: id}, Removed: true}}
	}
	return p.guests[id]
}

// sortedGuests needs mu. Templates come first, because their clones share their data.
func (p *puller) sortedGuests() []*guestState {
	rank := map[bool]int{true: 0, false: 1}
	return slices.SortedFunc(maps.Values(p.guests), func(a, b *guestState) int {
		return cmp.Or(cmp.Compare(rank[a.Template], rank[b.Template]), protect.CompareGuests(a.Guest, b.Guest))
	})
}

func (p *puller) run(ctx context.Context) {
	defer p.client.close()
	for p.load(ctx) != nil {
		if !sleep(ctx, tickEvery) {
			return
		}
	}
	p.loaded.Store(true)
	var running sync.WaitGroup
	defer running.Wait()
	running.Go(func() { p.keepContact(ctx) })
	tick := time.NewTicker(tickEvery)
	defer tick.Stop()
	for ctx.Err() == nil {
		p.startDue(ctx, &running)
		select {
		case <-tick.C:
		case <-p.wake:
		case <-ctx.Done():
		}
	}
}

// load reads what the previous primary knew.
func (p *puller) load(ctx context.Context) error {
	var known knownGuests
	if err := p.Read(ctx, p.path(guestsFile), &known); err != nil && !errors.Is(err, store.ErrNoRecord) {
		return err
	}
	copies, err := p.points(ctx, volume.CopyPrefix, "")
	if err != nil {
		return err
	}
	checks, err := p.loadChecks(ctx)
	if err != nil {
		return err
	}
	p.mu.Lock()
	clear(p.guests)
	p.contact = known.Contact
	for id, k := range known.Guests {
		g := p.guest(id)
		g.offeredGuest, g.Removed = k.offeredGuest, k.Removed
	}
	for _, c := range copies {
		g := p.guest(c.guest)
		g.copies, g.newest, g.AsOf, g.check.verdict = g.copies+1, c, later(c.time, known.Guests[c.guest].AsOf), checks[c.guest]
		g.next = g.AsOf.Add(p.settings.every())
	}
	p.mu.Unlock()
	return p.loadMarks(ctx)
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// startDue starts the transfers and the verification that are due.
func (p *puller) startDue(ctx context.Context, running *sync.WaitGroup) {
	p.mu.Lock()
	defer p.mu.Unlock()
	guests, now := p.sortedGuests(), time.Now()
	firsts, template, verifying := 0, false, false
	for _, g := range guests {
		if verifying = verifying || g.check.running; g.busy && g.first {
			firsts, template = firsts+1, template || g.Template
		}
	}
	for _, g := range guests {
		if !verifying && g.check.isDue() && !g.busy {
			verifying, g.check.running, g.check.pinned = true, true, g.newest.id
			copied := g.newest
			running.Go(func() { p.verify(ctx, g.Guest, copied) })
		}
		// A next that is too far away stems from a clock that was set back.
		waits := now.Before(g.next) && g.next.Sub(now) <= max(p.settings.every(), retryAfter)
		switch first := g.copies == 0; {
		case g.busy || waits:
		case !g.isFinalDue() && (g.Removed || g.Away || g.taken || p.settings.Paused || errors.Is(p.err, errUnavailable)):
		case first && (firsts == firstCopies || template && !g.Template):
		default:
			if g.busy, g.first = true, first; first {
				firsts, template = firsts+1, template || g.Template
			}
			t := &transfer{puller: p, guest: g.Guest, final: g.isFinalDue(), repair: g.check.Differs}
			running.Go(func() { p.pull(ctx, t) })
		}
	}
}

// pull runs a transfer, and records its outcome.
func (p *puller) pull(ctx context.Context, t *transfer) {
	began := time.Now()
	err := t.run(ctx)
	p.update(t.guest, func(g *guestState) {
		again := g.err != nil
		if g.busy, g.percent, g.err = false, 0, err; t.final && err != nil {
			g.finalErrs, g.finalErr = g.finalErrs+1, err
		}
		switch {
		case g.isFinalDue() && (err == nil || !t.final):
			g.next, g.failingSince = time.Time{}, time.Time{}
		case err == nil:
			g.next, g.failingSince = g.AsOf.Add(p.settings.every()), time.Time{}
		default:
			g.next, g.failingSince = time.Now().Add(retryAfter), cmp.Or(g.failingSince, began)
			if again && ctx.Err() == nil && !errors.Is(err, errUnavailable) {
				p.service.Log.Warn("a guest could not be copied", "event", "copy-failed", "mirror", p.settings.Name, "guest", t.guest, "cause", err)
			}
		}
	})
}
