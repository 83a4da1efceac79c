package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/timing"
)

// This file is a puller's regular contact with its source, apart from the transfers.

const (
	reportEvery = 10 * time.Second
	listEvery   = 30 * time.Second
	// lostAfter is how long the source must be unavailable before that is an event.
	lostAfter = time.Minute
)

func (p *puller) keepContact(ctx context.Context) {
	var listed time.Time
	answered, lost := time.Now(), false
	for {
		before := p.replied
		err := p.report(ctx)
		if err == nil && p.replied.Sub(before).Abs() > reportEvery+tickEvery {
			err = p.report(ctx) // a source that was away waits for one that is certainly recent
		}
		if err == nil && time.Since(listed) >= min(listEvery, p.currentSettings().every()) {
			listed, err = time.Now(), p.list(ctx)
			p.checkNeeds(ctx)
		}
		if ctx.Err() != nil {
			return
		}
		p.mu.Lock()
		if p.err = err; err == nil {
			p.contact = p.Node.WallClock()
		}
		name, pause := p.settings.Name, min(reportEvery, p.settings.every())
		p.mu.Unlock()
		switch {
		case err != nil:
			// The first retry is quick: a new mirror's key may still be on its way.
			listed, pause = time.Time{}, min(retryAfter, time.Since(answered)+tickEvery/2)
			if !lost && time.Since(answered) >= lostAfter {
				lost = true
				p.service.Log.Warn("a mirror cannot reach its source", "event", "mirror-unreachable", "mirror", name, "cause", err)
			}
		case lost:
			p.service.Log.Info("a mirror reaches its source again", "event", "mirror-reachable", "mirror", name)
			fallthrough
		default:
			answered, lost = time.Now(), false
		}
		if timing.Sleep(ctx, pause) != nil {
			return
		}
	}
}

// loadMarks reads the takeovers, which any node can record.
func (p *puller) loadMarks(ctx context.Context) error {
	taken, err := p.marked(ctx, takenDir)
	if err != nil {
		return err
	}
	untold, err := p.marked(ctx, untoldDir)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for id, g := range p.guests {
		g.taken, g.untold = taken[id], untold[id]
	}
	return nil
}

// report tells the source the ages of the copies and the takeovers, and renews the key if necessary.
func (p *puller) report(ctx context.Context) error {
	if err := p.loadMarks(ctx); err != nil {
		return err
	}
	status := p.status()
	r := report{EverySec: status.EverySec, After: p.replied}
	for _, g := range status.Guests {
		if g.Untold {
			r.Taken = append(r.Taken, g.Guest)
		}
		if g.State != control.GuestRemoved {
			r.Guests = append(r.Guests, reportedGuest{Guest: g.Guest, Name: g.Name, State: g.State, AgeSec: int64(p.Node.WallClock().Sub(g.AsOf).Abs().Seconds()) + 1,
				AgeUnknown: g.AsOf.IsZero(), Copies: g.Copies, Error: clip(g.Error), LeftOut: g.LeftOut, BadBytes: badBytes(g)})
		}
	}
	var reply reportReply
	if err := p.client.call(ctx, routeReport, r, &reply); err != nil {
		return err
	}
	p.replied = reply.Time
	p.mu.Lock()
	p.clockAhead = reply.Time.Sub(p.Node.WallClock())
	p.mu.Unlock()
	for _, id := range r.Taken {
		if !reply.Told {
			break
		}
		if err := p.removeAll(ctx, path.Join(untoldDir, id)); err != nil {
			return err
		}
	}
	if err := p.updateKey(ctx, reply); err != nil {
		return fmt.Errorf("renew the key: %w", err)
	}
	return nil
}

func (p *puller) updateKey(ctx context.Context, reply reportReply) error {
	keys, err := p.mirrorKeys(ctx)
	at := slices.IndexFunc(keys, func(k storedKey) bool { return k.Secret.id() == reply.KeyID })
	if err != nil || at < 0 {
		return err
	}
	if err := p.pruneKeys(ctx, mirrorKeysDir, reply.KeyID); err != nil {
		return err
	}
	// Keys that remain are recent, so a source cannot make this mirror pile them up.
	if len(keys) < maxKeys/2 && (reply.Renew || keys[at].Members != p.service.members()) {
		return p.service.renewKey(ctx, p.pair, p.client)
	}
	return nil
}

// renewKey stores a new key before it sends it, so the source never has one that this cluster lacks.
func (s *Service) renewKey(ctx context.Context, p pair, c *client) error {
	next := storedKey{Secret: randomBytes(secretBytes), Members: s.members()}
	if err := p.writeKey(ctx, mirrorKeysDir, next); err != nil {
		return err
	}
	defer c.close()
	return c.call(ctx, routeRekey, rekeyRequest{Secret: next.Secret, Cluster: s.Node.Known().Cluster.Name}, &nothing{})
}

// list learns which guests the source offers. A guest that it no longer offers keeps its copies.
func (p *puller) list(ctx context.Context) error {
	var offered []listedGuest
	err := p.client.call(ctx, routeGuests, nothing{}, &offered)
	if err == nil {
		err = checkGuests(offered, func(g listedGuest) string { return g.Guest })
	}
	if err == nil {
		offered, err = p.withMoved(ctx, offered)
	}
	if err != nil {
		return err
	}
	known, abandoned, err := p.setOffered(offered)
	for _, id := range abandoned {
		remove := func(ctx context.Context, in pair) error { return in.removeAll(ctx, path.Join(incomingDir, id)) }
		err = errors.Join(err, remove(ctx, p.pair), p.inOthers(ctx, remove))
	}
	// Without free space the file only gets outdated, which shows the copies as older than they are.
	if err := p.Write(ctx, p.path(guestsFile), known); err != nil {
		p.service.Log.Debug("cannot store a mirror's guests", "volume", p.Name, "err", err)
	}
	return err
}

// withMoved adds the guests with copies that the source no longer offers, although they exist.
func (p *puller) withMoved(ctx context.Context, offered []listedGuest) ([]listedGuest, error) {
	missing := map[string]protect.Identity{}
	p.mu.Lock()
	for id, g := range p.guests {
		if g.copies > 0 {
			missing[id] = g.identity
		}
	}
	p.mu.Unlock()
	for _, o := range offered {
		delete(missing, o.Guest)
	}
	if len(missing) == 0 {
		return offered, nil
	}
	var existing []string
	if err := p.client.call(ctx, routeExisting, missing, &existing); err != nil && !errors.Is(err, errUnknownRoute) {
		return nil, err
	}
	for _, id := range existing {
		if identity, asked := missing[id]; asked {
			offered = append(offered, listedGuest{Guest: id, Name: identity.Name,
				Unprotected: "its disks have left the mirrored volume, or are excluded: move them back, or mirror their new volume"})
		}
	}
	return offered, nil
}

// setOffered returns the guests that were removed before their first copy was complete.
func (p *puller) setOffered(offered []listedGuest) (known knownGuests, abandoned []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, g := range p.guests {
		g.Removed = true
	}
	for _, o := range offered {
		if p.guests[o.Guest] == nil && len(p.guests) >= p.service.maxGuests {
			err = fmt.Errorf("the mirror has %d guests, which is the maximum: delete the copies of removed ones with trinas mirror remove --guest", p.service.maxGuests)
			continue
		}
		g := p.guest(o.Guest)
		o.Name, o.Unprotected, o.LeftOut = nameOr(o.Name, ""), clip(o.Unprotected), clip(o.LeftOut)
		g.offeredGuest, g.Removed = o.offeredGuest, false
		g.noteIdentity(o.Identity)
	}
	maps.DeleteFunc(p.guests, func(id string, g *guestState) bool {
		gone := g.Removed && g.disks == 0 && !g.busy
		if gone {
			abandoned = append(abandoned, id)
		}
		return gone
	})
	known = knownGuests{Contact: p.Node.WallClock(), Guests: map[string]knownGuest{}}
	for id, g := range p.guests {
		if g.Removed {
			g.RemovedAt = cmp.Or(g.RemovedAt, known.Contact)
		}
		known.Guests[id] = g.knownGuest
	}
	return known, abandoned, err
}
