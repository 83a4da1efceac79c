package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/protect"
	"trinas/replica"
	"trinas/replica/cluster"
	"trinas/replica/volume"
)

// source answers one request of an offer's mirror.
type source struct {
	service *Service
	offer
}

// changesPerSecond bounds the requests that change something, for all mirrors of a node together.
const changesPerSecond = 50

// pace waits until such a request may proceed.
func (s *source) pace(ctx context.Context) error {
	if s.service.changes.Wait(ctx) != nil {
		return context.DeadlineExceeded
	}
	return nil
}

type nothing struct{}

func (s *source) hello(context.Context, nothing) (hello, error) {
	return hello{Pair: s.id, Cluster: s.Node.Known().Cluster.Name, Volume: s.Name, BadBlocks: true}, nil
}

// rekey replaces the key. The first time, that uses up the token.
func (s *source) rekey(ctx context.Context, req rekeyRequest) (nothing, error) {
	if err := s.pace(ctx); err != nil || req.Secret.id() == s.key.KeyID && !s.key.isToken() {
		return nothing{}, err // or the request is a repetition
	}
	if s.Node.Diskless() != "" { // it could write the key's file, but not its setting
		return nothing{}, replica.ErrDiskless
	}
	if _, taken := s.service.offerWithKey(req.Secret.id()); taken || len(req.Secret) != secretBytes {
		return nothing{}, errors.New("the new key is invalid")
	}
	if files, err := s.List(ctx, s.path(offerKeysDir)); err != nil || len(files) >= maxKeys {
		return nothing{}, cmp.Or(err, errors.New("the key cannot be changed now: try again in a few minutes"))
	}
	key := offerKey{KeyID: req.Secret.id(), Members: s.service.members(), Peer: s.key.Peer}
	if s.key.isToken() {
		key.Peer = nameOr(req.Cluster, s.id)
	}
	err := s.writeKey(ctx, offerKeysDir, storedKey{Secret: req.Secret})
	if err == nil {
		err = s.set(ctx, cluster.OfferKeyPrefix, key)
	}
	if err == nil && s.key.isToken() {
		s.service.Log.Info("a mirror has paired with an offer", "event", "mirror-changed", "volume", s.Name, "mirror", key.Peer, "change", "has paired with its offer")
	}
	return nothing{}, err
}

// maxKeys bounds the keys that wait for pruneKeys.
const maxKeys = 16

// guests returns the guests that the offer covers, or only the one with that number.
func (s *source) guests(ctx context.Context, only string) (map[string]protect.Guest, error) {
	covers, err := s.coverage(ctx)
	if err != nil {
		return nil, err
	}
	guests, err := s.service.Protect.Guests(ctx, s.Volume, only)
	maps.DeleteFunc(guests, func(id string, _ protect.Guest) bool { return !covers(id) })
	return guests, cmp.Or(err, s.dropShared(ctx, guests))
}

// coverage returns a test for the numbers that the offer covers.
func (o offer) coverage(ctx context.Context) (covers func(id string) bool, err error) {
	var taken, away map[string]bool
	if o.settings.Back {
		if taken, err = o.marked(ctx, takenDir); err == nil {
			away, err = o.marked(ctx, awayDir)
		}
	}
	return func(id string) bool {
		return len(o.settings.Guests) == 0 && !o.settings.Back || taken[id] || away[id] || slices.Contains(o.settings.Guests, id)
	}, err
}

// existing returns the guests that have left the offer without being destroyed, unless the same site
// gets them through another offer. It releases their holds then.
func (s *source) existing(ctx context.Context, asked map[string]protect.Identity) ([]string, error) {
	covers, err := s.coverage(ctx)
	if err = cmp.Or(err, checkNumbers(slices.Collect(maps.Keys(asked)))); err != nil {
		return nil, err
	}
	maps.DeleteFunc(asked, func(id string, _ protect.Identity) bool { return !covers(id) })
	ids, err := s.service.Protect.Existing(asked)
	for _, other := range s.service.offers() {
		if len(ids) == 0 || other.id == s.id || other.key.Peer != s.key.Peer {
			continue
		}
		// An offer that cannot be read protects nothing.
		copied := other.status(ctx).Guests
		ids = slices.DeleteFunc(ids, func(id string) bool {
			isCopied := slices.ContainsFunc(copied, func(g control.MirroredGuest) bool { return g.Guest == id && g.State == control.GuestCurrent })
			if isCopied {
				err = cmp.Or(err, s.deleteHolds(ctx, id))
			}
			return isCopied
		})
	}
	return ids, err
}

func (s *source) listGuests(ctx context.Context, _ nothing) ([]listedGuest, error) {
	guests, err := s.guests(ctx, "")
	if err != nil {
		return nil, err
	}
	away, err := s.marked(ctx, awayDir)
	list := []listedGuest{}
	for id, g := range guests {
		each := listedGuest{Guest: id, Away: away[id], LeftOut: clip(strings.Join(g.LeftOut, ", "))}
		if !g.Changing() {
			each.Unprotected, each.Identity = clip(g.Unprotected), new(g.IdentityIn(s.ID))
		}
		if g.Config != nil {
			each.Name, each.Template = clip(g.Config.Name()), g.Config.Value("template") == "1"
		}
		list = append(list, each)
	}
	return list, err
}

// guest returns a guest of which a point can be taken now.
func (s *source) guest(ctx context.Context, id string) (protect.Guest, error) {
	guests, err := s.guests(ctx, id)
	g, exists := guests[id]
	switch {
	case err != nil:
	case !exists:
		err = errors.New("it is not offered, or no longer exists")
	case g.Changing():
		err = errors.New("it is locked while its disks change")
	case g.Unprotected != "":
		err = errors.New(g.Unprotected)
	}
	return g, err
}

// isActive reports whether one of a guest's disks is active on any node.
func (s *source) isActive(ctx context.Context, g protect.Guest) (bool, error) {
	for _, d := range g.Disks {
		if state, err := s.Node.ImageState(ctx, s.volumeOf(d).Name, string(d.Path)); err != nil || len(state.Writers) > 0 && !d.Backing {
			return err == nil, err
		}
	}
	return false, nil
}

// describe returns a manifest without sizes and bases. Its digest includes the disks' ctimes from
// before the snapshot. Every write advances a ctime, so an equal digest later means equal disks.
func (s *source) describe(ctx context.Context, g protect.Guest) (m manifest, err error) {
	m.Config = g.Config
	if m.Running, err = s.isActive(ctx, g); err != nil {
		return m, err
	}
	var ctimes []int64
	for _, d := range g.Disks {
		res, err := s.volumeOf(d).Do(ctx, volume.Op{Kind: volume.GetAttr, File: d.File, Gen: d.Gen})
		if err != nil {
			return m, fmt.Errorf("%s: %w", d.Path, err)
		}
		each := manifestDisk{Source: d.Source}
		if each.Path, each.Volume = s.nameOf(d); !d.Backing && each.Volume == "" {
			each.File = d.File
		}
		m.Disks, ctimes = append(m.Disks, each), append(ctimes, res.Obj.After.Ctime)
	}
	raw, err := json.Marshal([]any{g, m.Running, ctimes})
	m.Digest = hex.EncodeToString(new(sha256.Sum256(raw))[:])
	return m, errors.Join(err, m.check())
}

func (s *source) takePoint(ctx context.Context, req pointRequest) (m manifest, err error) {
	p, ok := parsePointID(req.Point)
	if !ok || len(req.Have) > maxGuests+maxHolds {
		return m, errors.New("the request for a point is invalid")
	}
	if away, err := s.isMarked(ctx, awayDir, p.guest); err != nil || away && !req.Final {
		return m, cmp.Or(err, errors.New("it is blocked after a takeover"))
	}
	g, err := s.guest(ctx, p.guest)
	if err == nil {
		m, err = s.describe(ctx, g)
	}
	if err != nil {
		return m, err
	}
	holds, err := s.points(ctx, volume.HoldPrefix, p.guest)
	switch {
	case err != nil:
		return m, err
	case req.Final && m.Running:
		return m, errors.New("it was started again: stop it")
	case len(g.Volumes) > 1 && !req.Volumes:
		return m, errors.New("it has disks in several volumes, which the mirror's version cannot copy: upgrade trinas at the mirror's site")
	case m.Digest == req.Digest && len(req.Have) > 0 && slices.ContainsFunc(holds, func(h point) bool { return h.id == req.Have[0] && len(h.disks) == len(m.Disks) }):
		return manifest{Unchanged: true}, nil
	case len(holds) >= maxHolds:
		return m, errTooManyHolds
	}
	if err := newest(holds).checkLayers(req.Final); err != nil {
		return m, err
	}
	if p, err = s.hold(ctx, p.id, g); err != nil {
		return m, err
	}
	return m, s.findBases(ctx, &m, p, req.Have)
}

// hold takes the snapshots. Nothing locks the guest, so it discards them if its disks have changed meanwhile.
func (s *source) hold(ctx context.Context, id string, g protect.Guest) (p point, err error) {
	parts := g.Parts(func(d protect.Disk) string {
		name, _ := s.nameOf(d)
		return name
	})
	for _, part := range parts {
		v, _ := s.ByID(part.Volume)
		if space, err := v.Space(ctx); err != nil || !hasFree(space, 0, volume.MaxIOBytes) {
			return p, cmp.Or(err, fmt.Errorf("volume %s is full: see trinas df there", v.Name))
		}
	}
	if err := s.pace(ctx); err != nil {
		return p, err
	}
	// The mirror never hears of a point that fails here, so it releases what is left of that with the older ones.
	if err := s.Node.SnapshotAcross(ctx, s.snapshotName(volume.HoldPrefix, id), parts); errors.Is(err, replica.ErrSnapshotExists) {
		return p, errors.New("the request for this copy arrived twice: wait for the next copy")
	} else if err != nil {
		return p, fmt.Errorf("take a snapshot: %w", err)
	}
	holds, err := s.points(ctx, volume.HoldPrefix, g.ID)
	at := slices.IndexFunc(holds, func(h point) bool { return h.id == id })
	if err != nil || at < 0 {
		return p, cmp.Or(err, errPointGone)
	}
	p = holds[at]
	if now, err := s.guest(ctx, g.ID); err != nil || !reflect.DeepEqual(now.Disks, g.Disks) {
		return p, errors.Join(cmp.Or(err, errors.New("its disks were changed during the snapshot")), deletePoints(ctx, []point{p}))
	}
	return p, nil
}

// findBases completes a manifest. A base may be one of this cluster's copies, on the way back, and it
// may belong to another guest, such as a linked clone's template.
func (s *source) findBases(ctx context.Context, m *manifest, p point, have []string) error {
	var names []string
	for _, id := range have {
		names = append(names, s.snapshotName(volume.HoldPrefix, id), s.snapshotName(volume.CopyPrefix, id))
	}
	for i := range m.Disks {
		d := p.disk(m.Disks[i].Path)
		if d == nil {
			return cmp.Or(p.unknown, errPointGone)
		}
		base, err := s.Node.ClosestSnapshot(ctx, d.In.ID, d.SnapshotRef, names)
		if err != nil {
			return err
		}
		if m.Disks[i].SizeBytes = d.SizeBytes; base != nil {
			_, id, _ := strings.Cut(base.Name, "-")
			m.Disks[i].Base = &diskRef{Point: id, Path: string(base.Path)}
		}
	}
	return nil
}

// release deletes only the holds that are named, so a request that arrives late does no harm.
func (s *source) release(ctx context.Context, req releaseRequest) (left []string, err error) {
	if err := protect.CheckGuest(req.Guest, false); err != nil {
		return nil, err
	}
	holds, err := s.points(ctx, volume.HoldPrefix, req.Guest)
	for _, h := range holds {
		if !slices.Contains(req.Points, h.id) {
			left = append(left, h.id)
		} else if err == nil {
			err = deletePoints(ctx, []point{h})
		}
	}
	return left, err
}

func (s *source) sums(ctx context.Context, req sumsRequest) (window, error) {
	d, err := s.findDisk(ctx, req.Disk, volume.HoldPrefix)
	if err != nil || req.Offset >= d.SizeBytes {
		return window{Next: d.SizeBytes}, err
	}
	release, err := acquire(ctx, s.service.streams)
	if err != nil {
		return window{}, err
	}
	defer release()
	w, err := contentOf(d).sums(ctx, req.Offset)
	if len(w.Bad) > 0 && !req.BadBlocks {
		return window{}, olderMirrorError(w.Bad[0].Offset)
	}
	return w, err
}
