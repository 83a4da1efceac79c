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

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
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
	neighbours  neighbours

	mu         sync.Mutex
	settings   mirrorSettings
	contact    time.Time
	err        error // of the last contact
	guests     map[string]*guestState
	clockAhead time.Duration // of the source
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
	// RemovedAt is when it was first missing from the source's list, since its newest copy.
	RemovedAt time.Time `json:"removed_at,omitzero"`
	// Superseded is the ID that its newest copy had when another guest was listed with its number.
	Superseded string `json:"superseded,omitempty"`
}

// guestState is guarded by its puller's mu.
type guestState struct {
	knownGuest
	copies        int
	newest        point
	confirmed     time.Time // AsOf on the monotonic clock; zero: it is unknown
	taken, untold bool
	former        []control.GuestProtection
	disks         int                       // in all copies with its number
	files         map[volume.FileID]diskRef // by ID at the source: the newest copy of each disk

	// These are from the manifest of the newest copy.
	digest      string
	identity    protect.Identity
	needs       needs
	unstartable string         // which of those this site lacks
	damaged     []manifestDisk // the disks with bad blocks
	diskCount   int

	retryBadAt time.Time // when the source is next asked for those blocks

	busy, first  bool // a transfer runs; it is for the first copy
	percent      int
	next         time.Time
	err          error // of the last transfer
	failingSince time.Time
	releaseAt    time.Time // when the release of older holds is repeated; zero: it need not be

	// A handover is complete once a transfer that began after it has made a copy. Transfers are counted,
	// because no clock can be trusted with that.
	transfers int           // that have begun
	handovers map[int64]int // by job: the first transfer that counts for it
	finalFrom int           // the highest of those
	finalCopy int           // the last transfer that has made a copy for a handover
	finalErrs int           // how often that has failed
	finalErr  error

	check checkState
}

// finalTries is how often the last pull of a handover is tried.
const finalTries = 3

func (g *guestState) isFinalDue() bool { return g.finalCopy < g.finalFrom && g.finalErrs < finalTries }

// lacksDisks reports whether a volume with disks of the newest copy is down, or was deleted.
func (g *guestState) lacksDisks() bool { return len(g.newest.disks) < g.diskCount }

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
		p.guests[id] = &guestState{Guest: id, Removed: true,
			files: map[volume.FileID]diskRef{}, handovers: map[int64]int{}}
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
		if timing.Sleep(ctx, tickEvery) != nil {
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
		g.offeredGuest, g.Removed, g.RemovedAt, g.Superseded = k.offeredGuest, k.Removed, k.RemovedAt, k.Superseded
	}
	p.mu.Unlock()
	byGuest := map[string][]point{}
	for _, c := range copies {
		byGuest[c.guest] = append(byGuest[c.guest], c)
	}
	for _, id := range slices.Sorted(maps.Keys(byGuest)) {
		s, err := p.shelve(ctx, id, byGuest[id])
		if err == nil {
			err = p.noteShelf(ctx, id, s)
		}
		if err != nil {
			return err
		}
		p.update(id, func(g *guestState) {
			if asOf := known.Guests[id].AsOf; g.copies > 0 && !asOf.After(p.Node.WallClock()) {
				p.setAsOf(g, later(g.AsOf, asOf))
			}
			g.check.verdict, g.next = checks[id], p.nextAfter(g.AsOf)
		})
	}
	return p.loadMarks(ctx)
}

// nextAfter returns when the copy after one of that time is due, on the monotonic clock. It needs mu.
func (p *puller) nextAfter(asOf time.Time) time.Time {
	age := p.Node.WallClock().Sub(asOf)
	if age < 0 || age > p.settings.every() {
		return time.Time{}
	}
	return time.Now().Add(p.settings.every() - age)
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
			copied, isWhole := g.newest, !g.lacksDisks()
			running.Go(func() { p.verify(ctx, g.Guest, copied, isWhole) })
		}
		switch first := g.copies == 0; {
		case g.busy:
		case now.Before(g.next):
			if !g.releaseAt.IsZero() && now.After(g.releaseAt) {
				g.busy, g.first = true, false
				running.Go(func() { p.repeatRelease(ctx, g.Guest) })
			}
		case !g.isFinalDue() && (g.Removed || g.Unprotected != "" || g.Away || g.taken || p.settings.Paused || errors.Is(p.err, errUnavailable)):
		case first && (firsts == firstCopies || template && !g.Template):
		default:
			if g.busy, g.first = true, first; first {
				firsts, template = firsts+1, template || g.Template
			}
			g.transfers++
			t := &transfer{puller: p, guest: g.Guest, number: g.transfers, final: g.isFinalDue(), repair: g.check.Differs}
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
		} else if t.final {
			g.finalCopy = t.number
		}
		if t.unreleased {
			g.releaseAt = time.Now().Add(retryAfter)
		}
		if err != nil { // its hold is still needed, and the copy that completes it releases the others
			g.releaseAt = time.Time{}
		}
		switch {
		case g.isFinalDue() && (err == nil || !t.final):
			g.next, g.failingSince = time.Time{}, time.Time{}
		case err == nil:
			g.next, g.failingSince = p.nextAfter(g.AsOf), time.Time{}
		default:
			g.next, g.failingSince = time.Now().Add(retryAfter), cmp.Or(g.failingSince, began)
			if again && ctx.Err() == nil && !errors.Is(err, errUnavailable) {
				p.service.Log.Warn("a guest could not be copied", "event", "copy-failed", "mirror", p.settings.Name, "guest", t.guest, "cause", err)
			}
		}
	})
}

// repeatRelease repeats only the last step of a transfer. Another copy would push out an older one.
func (p *puller) repeatRelease(ctx context.Context, guest string) {
	err := (&transfer{puller: p, guest: guest}).releaseOthers(ctx, nil)
	p.update(guest, func(g *guestState) {
		if g.busy, g.releaseAt = false, (time.Time{}); err != nil {
			g.releaseAt = time.Now().Add(retryAfter)
		}
	})
}
