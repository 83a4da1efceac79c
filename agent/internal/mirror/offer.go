package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// maxOffers of a cluster bound what each handshake has to search.
const maxOffers = 16

// OfferMirror implements control.Mirrorer.
func (s *Service) OfferMirror(ctx context.Context, req control.OfferRequest) (control.Offered, error) {
	out, err := s.makeOffer(ctx, req)
	if err != nil {
		return out, fmt.Errorf("offer volume %s: %w", req.Volume, err)
	}
	s.Log.Info("a volume was offered to a mirror", "event", "mirror-changed", "volume", req.Volume, "mirror", out.ID, "change", "was offered")
	return out, nil
}

func (s *Service) makeOffer(ctx context.Context, req control.OfferRequest) (out control.Offered, err error) {
	if out.Addresses, err = s.offeredAddresses(req.Addresses); err != nil {
		return out, err
	}
	p := pair{id: randomName()}
	if p.Volume, err = s.store.Open(ctx, req.Volume); err != nil {
		return out, err
	}
	if req.Back != "" {
		m, err := s.findMirror(ctx, req.Back)
		if err == nil && m.ID != p.ID {
			err = fmt.Errorf("mirror %s has its guests in volume %s: offer that one", req.Back, m.Name)
		}
		if p.id = m.id; err != nil {
			return out, err
		}
		s.awaitTold(ctx, m)
	}
	if len(s.offers()) >= maxOffers {
		return out, fmt.Errorf("the cluster has %d offers, which is the maximum: revoke one", maxOffers)
	}
	if err := checkNumbers(req.Guests); err != nil {
		return out, err
	}
	token := secret(randomBytes(secretBytes))
	out.ID, out.Token, out.Expires = p.id, token.token(), time.Now().Add(tokenLife).Truncate(time.Second)
	// The key's setting comes first, so a node that is too old refuses before anything is stored.
	if err = p.set(ctx, cluster.OfferKeyPrefix, offerKey{KeyID: token.id(), Expires: out.Expires}); err == nil {
		err = p.writeKey(ctx, offerKeysDir, storedKey{Secret: token})
	}
	if err == nil {
		err = p.set(ctx, cluster.OfferPrefix, offerSettings{Guests: req.Guests, Back: req.Back != ""})
	}
	return out, err
}

// awaitTold waits for a mirror's next report, if that has news of a takeover and the source answers.
// News that arrived after the guests' return would block them, and without it they cannot return.
func (s *Service) awaitTold(ctx context.Context, m mirror) {
	ctx, cancel := context.WithTimeout(ctx, reportEvery+2*tickEvery)
	defer cancel()
	for {
		status, err := askPrimary[control.Mirror](ctx, s, m.id, primaryRequest{Do: "status"})
		untold := slices.ContainsFunc(status.Guests, func(g control.MirroredGuest) bool { return g.Untold })
		if err != nil || status.Error != "" || !untold || timing.Sleep(ctx, tickEvery/4) != nil {
			return
		}
	}
}

// offeredAddresses returns the given addresses, or else those of the data nodes.
func (s *Service) offeredAddresses(given []string) ([]string, error) {
	_, port, err := net.SplitHostPort(s.Address)
	if err != nil {
		return nil, errors.New("mirror.listen is empty on this node: set it in trinas.toml, then systemctl restart trinas")
	}
	if len(given) == 0 {
		for _, n := range s.Node.Known().Nodes {
			if host, _, err := net.SplitHostPort(n.Address); err == nil && !n.Witness && !n.Lost && len(given) < maxAddresses {
				given = append(given, host)
			}
		}
	}
	return parseAddresses(given, port)
}

// findOffer finds an offer by its ID, or by the name of the cluster that has paired with it.
func (s *Service) findOffer(ctx context.Context, name string) (offer, error) {
	found := slices.DeleteFunc(s.offers(), func(o offer) bool { return o.id != name && o.key.Peer != name })
	switch {
	case len(found) == 0 || name == "":
		return offer{}, fmt.Errorf("no offer is named %.64q: see trinas mirror status", name)
	case len(found) > 1:
		return offer{}, fmt.Errorf("%s has several offers: give the ID of one, from trinas mirror status", name)
	}
	_, err := s.store.Open(ctx, found[0].Name)
	return found[0], err
}

// RevokeOffer implements control.Mirrorer.
func (s *Service) RevokeOffer(ctx context.Context, name string) error {
	o, err := s.findOffer(ctx, name)
	if err != nil {
		return err
	}
	if err := o.set(ctx, cluster.OfferPrefix, nil); err != nil {
		return err
	}
	s.Log.Info("an offer was revoked", "event", "mirror-changed", "volume", o.Name, "mirror", cmp.Or(o.key.Peer, o.id), "change", "has lost its offer")
	return o.clearOffer(ctx)
}

// clearOffer removes what an offer has left.
func (p pair) clearOffer(ctx context.Context) error {
	err := p.set(ctx, cluster.OfferKeyPrefix, nil)
	if err == nil {
		err = p.deleteHolds(ctx, "")
	}
	if err == nil {
		err = p.removeAll(ctx, offerKeysDir, reportFile)
	}
	return cmp.Or(err, p.removeIfUnused(ctx))
}

// deleteHolds deletes those of one guest, or of all.
func (p pair) deleteHolds(ctx context.Context, guest string) error {
	holds, err := p.points(ctx, volume.HoldPrefix, guest)
	return cmp.Or(err, deletePoints(ctx, holds))
}

// removeIfUnused removes the directory of a pair that has no settings and no copies. That unblocks its guests.
func (p pair) removeIfUnused(ctx context.Context) error {
	copies, err := p.points(ctx, volume.CopyPrefix, "")
	if err != nil || len(copies) > 0 || p.has(cluster.OfferPrefix) || p.has(cluster.OfferKeyPrefix) || p.has(cluster.MirrorPrefix) {
		return err
	}
	_ = p.inOthers(ctx, func(ctx context.Context, other pair) error { return other.Remove(ctx, other.path()) }) // only empty directories are left
	return p.Remove(ctx, p.path())
}

const tidyEvery = time.Minute

// maintainOffers reads the reports of the offers in the volumes that this node leads, and removes
// what they no longer need.
func (s *Service) maintainOffers(ctx context.Context) {
	for tidied := time.Now(); timing.Sleep(ctx, reportEvery) == nil; {
		limited, cancel := context.WithTimeout(ctx, requestLimit)
		var led []control.Offer
		for _, o := range s.offers() {
			if o.Leads() {
				led = append(led, o.status(limited))
			}
		}
		s.mu.Lock()
		s.ledOffers = led
		s.mu.Unlock()
		if time.Since(tidied) >= tidyEvery {
			tidied = time.Now()
			for _, v := range slices.DeleteFunc(s.store.Volumes(), func(v store.Volume) bool { return !v.Leads() }) {
				if err := s.tidy(limited, v); err != nil {
					s.Log.Debug("cannot remove what a volume's offers have left", "volume", v.Name, "err", err)
				}
			}
		}
		cancel()
	}
}

func (s *Service) tidy(ctx context.Context, v store.Volume) (err error) {
	for _, p := range s.pairsWith(cluster.OfferKeyPrefix) {
		var key offerKey
		if p.ID != v.ID || !p.setting(cluster.OfferKeyPrefix, &key) {
			continue
		}
		switch {
		case key.expired():
			err = errors.Join(err, p.set(ctx, cluster.OfferPrefix, nil), p.clearOffer(ctx))
		case !p.has(cluster.OfferPrefix) && !key.isToken(): // a revocation was interrupted
			err = errors.Join(err, p.clearOffer(ctx))
		default:
			err = errors.Join(err, p.pruneKeys(ctx, offerKeysDir, key.KeyID))
		}
	}
	return errors.Join(err, s.deleteUselessHolds(ctx, v))
}

// deleteUselessHolds deletes a volume's holds of destroyed guests, and those that a request has taken during
// the revocation of its offer. That offer may be of another volume.
func (s *Service) deleteUselessHolds(ctx context.Context, v store.Volume) error {
	all, err := v.Snapshots(ctx, volume.HoldPrefix)
	offered, holds := map[string]bool{}, map[string][]store.Snapshot{}
	for _, p := range s.pairsWith(cluster.OfferPrefix) {
		offered[p.id] = true
	}
	for _, d := range all {
		holds[d.Name] = append(holds[d.Name], d)
	}
	for _, name := range slices.Sorted(maps.Keys(holds)) {
		id, _, _ := strings.Cut(strings.TrimPrefix(name, volume.HoldPrefix), "-")
		exists := slices.ContainsFunc(holds[name], func(d store.Snapshot) bool { return !d.Removed })
		age := v.Node.WallClock().Sub(holds[name][0].Time()).Abs() // a wrong clock has set a time in the future
		if err == nil && !(exists && offered[id]) && age >= abandonedAfter {
			err = store.DeleteSnapshots(ctx, holds[name]...)
		}
	}
	if errors.Is(err, replica.ErrNoVolume) {
		return nil
	}
	return err
}
