package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
)

// overdueGrace is how long a copy may be late, after a whole interval was missed.
const overdueGrace = 5 * time.Minute

func isLate(since time.Time, everySec int64) bool {
	return time.Since(since) > 2*time.Duration(everySec)*time.Second+overdueGrace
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
		RateBytesPerSecond: s.RateBytesPerSecond, Keep: s.Keep, Paused: s.Paused, Guests: []control.MirroredGuest{}}
}

func (p *puller) status() control.Mirror {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := mirror{p.pair, p.settings}.describe()
	out.LastContact, out.Error = p.contact, errorText(p.err)
	out.ReceivedBytes, out.DataBytes = p.client.received.Load(), p.dataBytes.Load()
	for _, g := range p.guests {
		each := control.MirroredGuest{Guest: g.Guest, Name: g.Name, State: p.stateOf(g), AsOf: g.AsOf, Copies: g.copies, Percent: g.percent,
			Untold: g.untold, Verified: g.check.Time, Differs: g.check.Differs}
		each.DataBytes, _ = g.newest.dataBytes()
		switch {
		case g.taken || g.Removed:
		case g.Away && !g.isFinalDue():
			each.Error = "the source blocks it after a takeover: complete that here, or run trinas mirror undo-takeover there"
		default:
			each.Error = errorText(g.err)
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
	case p.settings.Paused:
		return control.GuestPaused
	case g.copies > 0 && isLate(g.AsOf, every),
		g.copies == 0 && (g.err != nil && isLate(g.failingSince, 0) || p.err != nil && isLate(p.contact, 0)):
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
		switch {
		case away[g.Guest]:
			g.State, g.Error = control.GuestTakenOver, ""
		case g.State == control.GuestTakenOver: // and that was undone here
			g.State, g.Error = control.GuestOverdue, "the other site has taken it over: run trinas mirror undo-takeover there"
		case g.State != control.GuestPaused && g.Copies > 0 && isLate(g.AsOf, r.EverySec), isLate(r.Time, r.EverySec):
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
		out.Mirrors = append(out.Mirrors, status)
	}
	for _, o := range s.offers() {
		out.Offers = append(out.Offers, o.status(ctx))
	}
	slices.SortFunc(out.Mirrors, func(a, b control.Mirror) int { return cmp.Compare(a.Name, b.Name) })
	return out, nil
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
	copies, err := m.points(ctx, volume.CopyPrefix, guest)
	g := control.GuestProtection{Guest: guest, NewestPoint: newest(copies).time, PointCount: len(copies)}
	for _, c := range copies {
		used, written := c.dataBytes()
		g.Points = append(g.Points, control.Point{ID: c.name, Time: c.time, Disks: len(c.disks), DataBytes: used, WrittenBytes: written})
	}
	out.Volumes = []control.VolumeProtection{{Volume: m.Name, Guests: []control.GuestProtection{g}}}
	return out, err
}

// Led describes the mirrors and offers of the volumes that this node leads. It never waits.
func (s *Service) Led() (led control.Mirrors) {
	for _, p := range s.currentPullers() {
		if p.loaded.Load() {
			led.Mirrors = append(led.Mirrors, p.status())
		}
	}
	slices.SortFunc(led.Mirrors, func(a, b control.Mirror) int { return cmp.Compare(a.Name, b.Name) })
	s.mu.Lock()
	defer s.mu.Unlock()
	led.Offers = s.ledOffers
	return led
}

// Problems returns the reasons for trinas health that lie in those, and in this node's listener. It never waits.
func (s *Service) Problems() (problems []replica.Problem) {
	warn := func(check, text, next string) {
		problems = append(problems, replica.Problem{Severity: replica.Warning, Check: check, Text: text, Next: next})
	}
	led := s.Led()
	for _, m := range led.Mirrors {
		if ids, cause := overdue(m.Guests); len(ids) > 0 {
			warn("copy-overdue", fmt.Sprintf("mirror %s: the copies of guests are overdue: %s", m.Name, protect.NameGuests(ids)),
				cmp.Or(m.Error, cause, "see trinas mirror status: the link or the rate may be too slow for their changes"))
		}
		if ids := guestsWith(m.Guests, func(g control.MirroredGuest) bool { return g.Differs }); len(ids) > 0 {
			warn("copy-differs", fmt.Sprintf("mirror %s: the copies of guests differ from their source: %s", m.Name, protect.NameGuests(ids)),
				"the next copy corrects that; run trinas verify at both sites")
		}
		if m.Paused {
			warn("mirror-paused", fmt.Sprintf("mirror %s is paused", m.Name), fmt.Sprintf("trinas mirror set %s --resume", m.Name))
		}
	}
	for _, o := range led.Offers {
		if ids, cause := overdue(o.Guests); len(ids) > 0 {
			if isLate(o.LastContact, 0) {
				cause = fmt.Sprintf("%s is silent: check it and the link, or run trinas mirror revoke %s", o.Name, o.ID)
			}
			warn("copy-overdue", fmt.Sprintf("volume %s: the copies of guests at %s are overdue: %s", o.Volume, o.Name, protect.NameGuests(ids)),
				cmp.Or(cause, "see trinas mirror status there"))
		}
		if ids := guestsWith(o.Guests, func(g control.MirroredGuest) bool { return g.State == control.GuestPaused }); len(ids) > 0 {
			warn("mirror-paused", fmt.Sprintf("volume %s: its mirror at %s is paused", o.Volume, o.Name), "see trinas mirror status there")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.listenError != nil {
		warn("mirror-listen", fmt.Sprintf("%s cannot listen for mirrors: %v", s.Node.Name(), s.listenError), "free that port, or change mirror.listen in trinas.toml")
	}
	return problems
}

func guestsWith(guests []control.MirroredGuest, has func(control.MirroredGuest) bool) (ids []string) {
	for _, g := range guests {
		if has(g) {
			ids = append(ids, g.Guest)
		}
	}
	return ids
}

// overdue returns the overdue guests, and the first cause that is known.
func overdue(guests []control.MirroredGuest) (ids []string, cause string) {
	ids = guestsWith(guests, func(g control.MirroredGuest) bool {
		if g.State == control.GuestOverdue && g.Error != "" {
			cause = cmp.Or(cause, "guest "+g.Guest+": "+g.Error)
		}
		return g.State == control.GuestOverdue
	})
	return ids, cause
}
