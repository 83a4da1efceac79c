package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/problem"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/store"
	"trinas/agent/internal/timing"
	"trinas/replica"
	"trinas/replica/cluster"
)

// This file is the source's part of a takeover: it blocks the guests that now run at the other site.

// storedReport is reportFile. Its times are on this cluster's clock.
type storedReport struct {
	Time     time.Time               `json:"time"`
	NewsAsOf time.Time               `json:"news_as_of"` // all takeovers until then are known
	EverySec int64                   `json:"every_sec"`
	Guests   []control.MirroredGuest `json:"guests"`
}

// report blocks guests before it stores the report, for which activations may be waiting.
func (s *source) report(ctx context.Context, r report) (reportReply, error) {
	reply := reportReply{Time: s.Node.WallClock(), KeyID: s.key.KeyID, Renew: s.key.Members != s.service.members()}
	if err := errors.Join(checkNumbers(r.Taken), checkGuests(r.Guests, func(g reportedGuest) string { return g.Guest }), s.pace(ctx)); err != nil {
		return reply, err
	}
	stored := storedReport{Time: reply.Time, NewsAsOf: r.After, EverySec: min(max(r.EverySec, 1), int64(maxEvery/time.Second))}
	slices.SortFunc(r.Guests, func(a, b reportedGuest) int { return protect.CompareGuests(a.Guest, b.Guest) })
	for _, g := range slices.CompactFunc(r.Guests, func(a, b reportedGuest) bool { return a.Guest == b.Guest }) {
		each := control.MirroredGuest{Guest: g.Guest, Name: nameOr(g.Name, ""), State: clip(g.State), Copies: g.Copies, Error: clip(g.Error), LeftOut: clip(g.LeftOut)}
		if g.Copies > 0 && !g.AgeUnknown {
			each.AsOf = stored.Time.Add(-time.Duration(min(max(g.AgeSec, 0), 1<<30)) * time.Second)
		}
		if g.BadBytes > 0 {
			each.BadBlocks = &control.BadBlocks{SizeBytes: g.BadBytes}
		}
		stored.Guests = append(stored.Guests, each)
	}
	err := s.noteTakeover(ctx, r.Taken)
	if reply.Told = err == nil; reply.Told {
		err = s.Write(ctx, s.path(reportFile), stored)
	}
	if err != nil { // the copies continue, and the mirror repeats its report
		s.service.Log.Debug("cannot store a mirror's report", "volume", s.Name, "err", err)
	}
	return reply, nil
}

// noteTakeover blocks guests. If this cluster had taken them over before, they have now returned.
func (s *source) noteTakeover(ctx context.Context, ids []string) error {
	guests, err := s.offeredAmong(ctx, ids)
	if err == nil {
		_, err = s.block(ctx, guests)
	}
	for _, g := range guests {
		if err == nil {
			err = s.removeAll(ctx, path.Join(untoldDir, g.ID), path.Join(takenDir, g.ID))
		}
	}
	return err
}

func (s *source) offeredAmong(ctx context.Context, ids []string) (among []protect.Guest, err error) {
	if len(ids) == 0 {
		return nil, nil
	}
	guests, err := s.guests(ctx, "")
	for _, id := range ids {
		if g, offered := guests[id]; offered {
			among = append(among, g)
			delete(guests, id)
		}
	}
	return among, err
}

// block returns the marks that it has added.
func (s *source) block(ctx context.Context, guests []protect.Guest) (marks []string, err error) {
	away, err := s.marked(ctx, awayDir)
	for _, g := range guests {
		if err != nil || away[g.ID] {
			continue
		}
		if marks, err = append(marks, path.Join(awayDir, g.ID)), s.mark(ctx, awayDir, g.ID); err == nil {
			s.service.Log.Warn("another site takes over a guest", "event", "guest-taken-over", "volume", s.Name, "guest", g.ID, "mirror", s.key.Peer)
		}
	}
	return marks, err
}

// handOver blocks guests if all of them are stopped.
func (s *source) handOver(ctx context.Context, ids []string) (nothing, error) {
	if err := errors.Join(checkNumbers(ids), s.pace(ctx)); err != nil {
		return nothing{}, err
	}
	guests, err := s.offeredAmong(ctx, ids)
	if err == nil {
		err = s.checkStopped(ctx, guests)
	}
	if err != nil {
		return nothing{}, err
	}
	marks, err := s.block(ctx, guests)
	if err == nil {
		err = s.checkStopped(ctx, guests) // one may have started meanwhile
	}
	if err != nil {
		err = errors.Join(err, s.removeAll(ctx, marks...))
	}
	return nothing{}, err
}

func (s *source) checkStopped(ctx context.Context, guests []protect.Guest) error {
	var running []string
	for _, g := range guests {
		if active, err := s.isActive(ctx, g); err != nil {
			return err
		} else if active {
			running = append(running, g.ID)
		}
	}
	if len(running) > 0 {
		return fmt.Errorf("guests have active disks (%s): stop them there; if they are stopped, run trinas image deactivate GUEST "+
			"on their node; or use --force to lose their last changes", problem.NameGuests(running))
	}
	return nil
}

const (
	// newsWait is how long the first activations wait for the other site, within the plugin's 40 s.
	newsWait = 25 * time.Second
	// newsAfterStart is for how long after its start an agent may have missed a takeover.
	newsAfterStart = 15 * time.Minute
)

// CheckActivation implements control.Mirrorer. Like an activation, it waits for a primary unless the
// node is cut off.
func (s *Service) CheckActivation(ctx context.Context, volumeName, file string) error {
	guest := protect.GuestOf(strings.TrimPrefix(path.Clean("/"+file), "/"))
	if guest == "" || s.Node.IsWitness() {
		return nil
	}
	var blocking string
	var err error
	for _, name := range s.volumesWithMarks(volumeName, guest) {
		if err == nil && blocking == "" {
			err = s.Node.UnlessCutOff(ctx, name, func(ctx context.Context) (err error) {
				blocking, err = s.blockingPair(ctx, name, guest)
				return err
			})
		}
	}
	switch {
	case err != nil:
		return fmt.Errorf("image %s: %w", file, err)
	case blocking != "":
		return &control.Error{Text: fmt.Sprintf("guest %s was taken over by the other site of a mirror, and may be running there", guest),
			Hint: fmt.Sprintf("bring it back with trinas mirror takeover; to use these older disks anyway, run trinas mirror undo-takeover %s --guest %s", blocking, guest)}
	}
	return nil
}

// volumesWithMarks returns the volume of a disk, and those of its guest's other volumes that have an offer. If
// they are not known yet, a start still fails at the disk in the offered volume.
func (s *Service) volumesWithMarks(volumeName, guest string) []string {
	names := []string{volumeName}
	offers := slices.DeleteFunc(s.pairsWith(cluster.OfferPrefix), func(p pair) bool { return p.Name == volumeName })
	if len(offers) == 0 {
		return names
	}
	volumes, _ := s.Protect.VolumesOf(guest)
	for _, p := range offers {
		if slices.Contains(volumes, p.ID) && !slices.Contains(names, p.Name) {
			names = append(names, p.Name)
		}
	}
	return names
}

// blockingPair returns the ID of the pair that blocks a guest, or "". It goes by the volume's files,
// because a node that has just started may not know the settings yet.
func (s *Service) blockingPair(ctx context.Context, volumeName, guest string) (string, error) {
	service, err := s.Node.Service(ctx, volumeName)
	if err != nil {
		return "", err
	}
	v := store.Volume{Client: s.store, ID: service.ID, Name: volumeName}
	dirs, err := v.List(ctx, replica.MirrorDir)
	for _, dir := range dirs {
		p := pair{v, dir.Name}
		s.awaitNews(ctx, p)
		if away, err := p.isMarked(ctx, awayDir, guest); err != nil || away {
			return p.id, err
		}
	}
	return "", err
}

// awaitNews returns the other site time to report a takeover that happened while this agent was down.
func (s *Service) awaitNews(ctx context.Context, p pair) {
	if time.Since(s.started) > newsAfterStart {
		return
	}
	s.mu.Lock()
	s.newsUntil = cmp.Or(s.newsUntil, time.Now().Add(newsWait))
	ctx, cancel := context.WithDeadline(ctx, s.newsUntil)
	s.mu.Unlock()
	defer cancel()
	for {
		var r storedReport
		err := p.Read(ctx, p.path(reportFile), &r)
		// A time in the future stems from a wrong clock, and proves nothing.
		if age := s.Node.WallClock().Sub(r.NewsAsOf); err != nil || age >= 0 && age < time.Since(s.started) || timing.Sleep(ctx, tickEvery/4) != nil {
			return
		}
	}
}

// UndoTakeover implements control.Mirrorer. Where a guest has both marks, it is on its way back, and
// only that is undone.
func (s *Service) UndoTakeover(ctx context.Context, name string, guests []string) (undone []string, err error) {
	if err := checkNumbers(guests); err != nil {
		return nil, err
	}
	m, err := s.findMirror(ctx, name)
	if errors.Is(err, errNoMirror) {
		var o offer
		o, err = s.findOffer(ctx, name)
		m.pair = o.pair
	}
	if err != nil {
		return nil, err
	}
	for _, dir := range []string{awayDir, takenDir} {
		marked, err := m.marked(ctx, dir)
		for id := range marked {
			if err == nil && (len(guests) == 0 || slices.Contains(guests, id)) && !slices.Contains(undone, id) {
				undone, err = append(undone, id), m.removeAll(ctx, path.Join(untoldDir, id), path.Join(dir, id))
			}
		}
		if err != nil {
			return nil, err
		}
	}
	if slices.SortFunc(undone, protect.CompareGuests); len(undone) == 0 {
		return nil, fmt.Errorf("mirror %s has no such takeover to undo: see trinas mirror status", name)
	}
	s.Log.Info("a takeover was undone", "event", "mirror-changed", "volume", m.Name, "mirror", name, "change", "has forgotten the takeover of "+problem.NameGuests(undone))
	return undone, nil
}
