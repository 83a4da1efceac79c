package mirror

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica"
)

// overdueGrace is how long a copy may be late, after a whole interval was missed.
const overdueGrace = 5 * time.Minute

// isLate also holds for the zero time, and for a time in the future, which a wrong clock has set.
func (p pair) isLate(since time.Time, everySec int64) bool {
	age := p.Node.WallClock().Sub(since)
	return age > 2*time.Duration(everySec)*time.Second+overdueGrace || age < -overdueGrace
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// describe returns a mirror's settings.
func (m mirror) describe() control.Mirror {
	s := m.settings
	return control.Mirror{Name: s.Name, ID: m.id, Volume: m.Name, Addresses: s.Addresses, EverySec: s.EverySec,
		RateBytesPerSecond: s.RateBytesPerSecond, Keep: s.Keep, Paused: s.Paused, Bridges: s.Bridges, Guests: []control.MirroredGuest{}}
}

func (p *puller) status() control.Mirror {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := mirror{p.pair, p.settings}.describe()
	out.LastContact, out.Error = p.contact, errorText(p.err)
	out.ReceivedBytes, out.DataBytes = p.client.received.Load(), p.dataBytes.Load()
	if p.clockAhead.Abs() > overdueGrace {
		out.ClockAheadSec = int64(p.clockAhead / time.Second)
	}
	for _, g := range p.sortedGuests() {
		out.Former = append(out.Former, g.former...)
		each := control.MirroredGuest{Guest: g.Guest, Name: g.Name, State: p.stateOf(g), AsOf: p.asOf(g), Copies: g.copies, Percent: g.percent,
			Untold: g.untold, Verified: g.check.Time, Differs: g.check.Differs, LeftOut: g.LeftOut}
		each.DataBytes, _ = g.newest.dataBytes()
		each.BadBlocks = describeBad(g.newest.name, g.damaged)
		if each.Reused = g.isSuperseded(g.newest); each.Reused {
			each.FormerName = nameOr(g.identity.Name, "")
		}
		switch {
		case g.taken:
		case g.Removed:
			each.RemovedAt = g.RemovedAt
		case g.Away && !g.isFinalDue():
			each.Error = "the source blocks it after a takeover: complete that here, or run trinas mirror undo-takeover there"
		default:
			each.Error, each.Unstartable = cmp.Or(g.Unprotected, errorText(g.err)), g.unstartable
			if g.copies > 0 && each.AsOf.IsZero() {
				each.Error = cmp.Or(each.Error, unknownAge)
			}
		}
		out.Guests = append(out.Guests, each)
	}
	slices.SortFunc(out.Guests, func(a, b control.MirroredGuest) int { return protect.CompareGuests(a.Guest, b.Guest) })
	return out
}

// stateOf needs mu. A first copy may take any time, as long as it does not fail.
func (p *puller) stateOf(g *guestState) string {
	every := p.settings.EverySec
	switch {
	case g.taken:
		return control.GuestTakenOver
	case g.Removed:
		return control.GuestRemoved
	case g.Unprotected != "":
		return control.GuestUnprotected
	case p.settings.Paused:
		return control.GuestPaused
	case g.copies > 0 && p.isLate(p.asOf(g), every),
		g.copies == 0 && (g.err != nil && time.Since(g.failingSince) > overdueGrace || p.err != nil && p.isLate(p.contact, 0)):
		return control.GuestOverdue
	case g.copies > 0:
		return control.GuestCurrent
	case g.busy:
		return control.GuestCopying
	}
	return control.GuestWaiting
}

// status returns what the mirror has last reported. If that was long ago, its copies are overdue.
func (o offer) status(ctx context.Context) control.Offer {
	out := control.Offer{Name: o.key.Peer, ID: o.id, Volume: o.Name, Only: o.settings.Guests, Back: o.settings.Back, TokenExpires: o.key.Expires,
		Guests: []control.MirroredGuest{}}
	var r storedReport
	var away map[string]bool
	_, err := o.Open(ctx, o.Name)
	if err == nil {
		away, err = o.marked(ctx, awayDir)
	}
	if err == nil {
		err = o.Read(ctx, o.path(reportFile), &r)
	}
	if !errors.Is(err, store.ErrNoRecord) {
		out.Error = errorText(err)
	}
	out.EverySec, out.LastContact = r.EverySec, r.Time
	for _, g := range r.Guests {
		if g.Copies > 0 && o.isFuture(r.Time) {
			g.AsOf, g.Error = time.Time{}, cmp.Or(g.Error, unknownAge)
		}
		switch {
		case away[g.Guest]:
			g.State, g.Error = control.GuestTakenOver, ""
		case g.State == control.GuestTakenOver: // and that was undone here
			g.State, g.Error = control.GuestOverdue, "the other site has taken it over: run trinas mirror undo-takeover there"
		case g.State != control.GuestPaused && g.State != control.GuestUnprotected && g.Copies > 0 && o.isLate(g.AsOf, r.EverySec), o.isLate(r.Time, r.EverySec):
			g.State = control.GuestOverdue
		}
		out.Guests = append(out.Guests, g)
	}
	return out
}

// Mirrors implements control.Mirrorer.
func (s *Service) Mirrors(ctx context.Context) (control.Mirrors, error) {
	out := control.Mirrors{Mirrors: []control.Mirror{}, Offers: []control.Offer{}}
	if s.Node.IsWitness() {
		return out, replica.ErrWitness
	}
	for _, m := range s.mirrors() {
		status, err := askPrimary[control.Mirror](ctx, s, m.id, primaryRequest{Do: "status"})
		if err != nil {
			status = m.describe()
			status.Error = err.Error()
		}
		out.Mirrors = append(out.Mirrors, m.withTests(status))
	}
	for _, o := range s.offers() {
		out.Offers = append(out.Offers, o.status(ctx))
	}
	slices.SortFunc(out.Mirrors, func(a, b control.Mirror) int { return cmp.Compare(a.Name, b.Name) })
	out.Unmirrored = s.unmirrored(ctx, out.Offers)
	return out, nil
}

// unmirrored returns the guests of all volumes that no offer's mirror has reported.
func (s *Service) unmirrored(ctx context.Context, offers []control.Offer) (list []control.UnmirroredGuest) {
	if len(offers) == 0 {
		return nil
	}
	listed := map[string]bool{}
	for _, o := range offers {
		for _, g := range o.Guests {
			listed[g.Guest] = true
		}
	}
	all, err := s.Protect.Protection(ctx, "", "", false)
	if err != nil { // the copies' state is still worth showing
		return []control.UnmirroredGuest{{Reason: "the guests are unknown: " + err.Error()}}
	}
	for _, v := range all.Volumes {
		if v.Error != "" {
			list = append(list, control.UnmirroredGuest{Volume: v.Volume, Reason: "its guests are unknown: " + v.Error})
		}
		for _, g := range v.Guests {
			if g.Removed || g.Moved || listed[g.Guest] {
				continue
			}
			listed[g.Guest] = len(g.Volumes) > 0 // each of its volumes may list it
			reason := "no offer covers it"
			if slices.ContainsFunc(offers, func(o control.Offer) bool {
				return (o.Volume == v.Volume || slices.Contains(g.Volumes, o.Volume)) && (len(o.Only) == 0 && !o.Back || slices.Contains(o.Only, g.Guest))
			}) {
				reason = "the other site has not reported it yet, or all its disks are excluded"
			}
			list = append(list, control.UnmirroredGuest{Guest: g.Guest, Name: g.Name, Volume: v.Volume, Reason: reason})
		}
	}
	return list
}

// Copies implements control.Mirrorer.
func (s *Service) Copies(ctx context.Context, name, guest string) (out control.Protection, err error) {
	if err := protect.CheckGuest(guest, false); err != nil {
		return out, err
	}
	m, err := s.findMirror(ctx, name)
	if err != nil {
		return out, err
	}
	shelf, err := m.readShelf(ctx, guest)
	out.Volumes = []control.VolumeProtection{{Volume: m.Name, Guests: []control.GuestProtection{describeCopies(guest, shelf.current, true)},
		Former: shelf.describeFormer(guest, true)}}
	out.Volumes[0].Guests[0].LastTest = protect.LastTest(m.Volume, m.id, guest)
	return out, err
}

// Led describes the mirrors and offers of the volumes that this node leads. It never waits.
func (s *Service) Led() (led control.Mirrors) {
	for _, p := range s.currentPullers() {
		if p.loaded.Load() {
			led.Mirrors = append(led.Mirrors, p.withTests(p.status()))
		}
	}
	slices.SortFunc(led.Mirrors, func(a, b control.Mirror) int { return cmp.Compare(a.Name, b.Name) })
	s.mu.Lock()
	defer s.mu.Unlock()
	led.Offers = s.ledOffers
	return led
}
