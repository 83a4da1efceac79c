package mirror

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"trinas/agent/internal/store"
	"trinas/replica/volume"
)

// transfer makes one copy of one guest, or continues it. DESIGN.md has its crash table.
type transfer struct {
	*puller
	guest  string
	final  bool // it belongs to a handover
	repair bool // the newest copy differs from its source, and must be no base
	number int  // among the guest's transfers

	yield func() // gives up the transfer's place among the short ones
	shelf
	// unreleased is true if the copy was made, and the source may still have older holds.
	unreleased bool
	// recovered has the offsets of bad blocks in the newest copy that the source can read again.
	recovered map[diskRef][]uint64
}

// plan is the file incomingDir/GUEST/POINT. Beside it are the disks, as POINT.N, and their progress.
type plan struct {
	Point    string        `json:"point"`
	Manifest manifest      `json:"manifest"`
	Disks    []plannedDisk `json:"disks"`
	Repair   bool          `json:"repair,omitempty"`
	// Spread is stored in place of Disks if one of them is in another volume. A release up to 0.5.0 then
	// discards the plan, and does not look for that disk's origin in the wrong volume.
	Spread []plannedDisk `json:"spread,omitempty"`

	time time.Time
}

type plannedDisk struct {
	// From is the snapshot or file that the disk is cloned from; zero: it starts empty. Without a base
	// in the manifest, it is a guess that has to be compared with the source.
	From volume.SnapshotRef `json:"from,omitzero"`
	// Volume has From, and gets the disk; 0: that of the mirror.
	Volume volume.ID `json:"volume,omitempty"`
}

func (t *transfer) storePlan(ctx context.Context, pl plan) error {
	if slices.ContainsFunc(pl.Disks, func(d plannedDisk) bool { return d.Volume != 0 }) {
		pl.Disks, pl.Spread = nil, pl.Disks
	}
	return t.Write(ctx, t.incoming(pl.Point), pl)
}

// plannedVolume returns the volume that gets a disk, once that is in service.
func (t *transfer) plannedVolume(ctx context.Context, d plannedDisk) (store.Volume, error) {
	if d.Volume == 0 {
		return t.Volume, nil
	}
	if v, exists := t.ByID(d.Volume); exists {
		return t.Open(ctx, v.Name)
	}
	return store.Volume{}, errPointGone // with the same remedy
}

func (t *transfer) incoming(names ...string) string {
	return t.path(incomingDir, t.guest, path.Join(names...))
}

func (pl *plan) diskName(n int) string { return pl.Point + "." + strconv.Itoa(n) }

func (t *transfer) run(ctx context.Context) (err error) {
	if t.yield, err = acquire(ctx, t.short); err != nil {
		return err
	}
	defer t.yield()
	if taken, err := t.isMarked(ctx, takenDir, t.guest); err != nil || taken && !t.final {
		t.update(t.guest, func(g *guestState) { g.taken = taken })
		return err
	}
	if err := t.expire(ctx); err != nil { // which may free the space for this copy
		return err
	}
	unfinished, err := t.loadPlan(ctx)
	if err == nil && unfinished != nil {
		switch err = t.complete(ctx, unfinished); {
		case err == nil && t.final: // its point may be from before the guest was blocked
			unfinished = nil
		case !errors.Is(err, errPointGone):
			return err
		}
	} else if err != nil {
		return err
	}
	fresh, err := t.begin(ctx, unfinished)
	if err != nil || fresh == nil {
		return err
	}
	return t.complete(ctx, fresh)
}

// loadPlan returns the plan of an unfinished copy, or nil.
func (t *transfer) loadPlan(ctx context.Context) (*plan, error) {
	files, err := t.List(ctx, t.incoming())
	for _, f := range slices.Backward(files) {
		p, isPlan := parsePointID(f.Name)
		if !isPlan {
			continue
		}
		pl := &plan{time: p.time}
		err := t.ReadFile(ctx, f.Attr, pl)
		switch pl.Disks = append(pl.Disks, pl.Spread...); {
		case errors.Is(err, store.ErrNoRecord):
			continue
		case err != nil:
			return nil, err
		case pl.Point == p.id && len(pl.Disks) == len(pl.Manifest.Disks) && !hasPoint(t.all(), p.id):
			return pl, nil
		}
		break
	}
	if err != nil || len(files) == 0 {
		return nil, err
	}
	return nil, t.clearIncoming(ctx, "")
}

// clearIncoming removes all but the files of one point.
func (t *transfer) clearIncoming(ctx context.Context, keep string) error {
	clear := func(ctx context.Context, in pair) error {
		files, err := in.List(ctx, t.incoming())
		for _, f := range files { // the oldest first, so a plan goes before its disks
			if err == nil && (keep == "" || !strings.HasPrefix(f.Name, keep)) {
				err = in.Remove(ctx, t.incoming(f.Name))
			}
		}
		return err
	}
	if err := clear(ctx, t.pair); err != nil {
		return err
	}
	_ = t.inOthers(ctx, clear) // or the next transfer does
	return nil
}

// begin has the source take a point, and stores the plan for it. It returns none if the guest has not
// changed. abandoned is a plan whose point is gone, or nil.
func (t *transfer) begin(ctx context.Context, abandoned *plan) (*plan, error) {
	if err := errors.Join(t.checkSpace(ctx, t.Volume), t.checkDisks(), newest(t.current).checkLayers(t.final)); err != nil {
		return nil, err
	}
	req, err := t.newRequest(ctx)
	if err != nil {
		return nil, err
	}
	pl := &plan{Point: req.Point, Repair: t.repair, time: t.Node.WallClock()}
	if err = t.client.call(ctx, routePoint, req, &pl.Manifest); errors.Is(err, errTooManyHolds) || err == nil && pl.Manifest.Unchanged && abandoned != nil {
		err = errors.Join(err, t.releaseOthers(ctx, nil))
	}
	switch {
	case err != nil:
		return nil, err
	case pl.Manifest.Unchanged && req.Digest != "":
		t.noteCurrent(pl.time)
		return nil, t.clearIncoming(ctx, "")
	}
	if err := pl.Manifest.check(); err != nil {
		return nil, fmt.Errorf("the source's description is refused: %w", err)
	}
	if len(t.current) > 0 && !t.state().identity.Same(pl.Manifest.identity()) {
		// The source may have chosen the former guest's copy as a base, whose layers would then pile up.
		if err := t.retire(ctx); err != nil {
			return nil, err
		}
		return t.begin(ctx, nil)
	}
	for n, d := range pl.Manifest.Disks {
		pl.Manifest.Disks[n].Bad = nil // only the mirror sets it
		from, err := t.origin(ctx, pl.Manifest, d, req.Have, abandoned)
		if err != nil {
			return nil, err
		}
		pl.Disks = append(pl.Disks, from)
	}
	if !slices.ContainsFunc(pl.Disks, func(d plannedDisk) bool { return d.Volume == 0 }) { // see pair.points
		pl.Disks[0], pl.Manifest.Disks[0].Base = plannedDisk{}, nil
	}
	return pl, t.storePlan(ctx, *pl)
}

// newRequest names the points that may serve as bases: the guest's newest copy, the holds from the
// time when it ran here, and for its first copy the other guests' newest ones.
func (t *transfer) newRequest(ctx context.Context) (req pointRequest, err error) {
	req = pointRequest{Point: newPointID(t.guest, t.Node.WallClock()), Final: t.final, Volumes: true}
	if t.repair {
		return req, nil
	}
	if g := t.state(); g.lacksDisks() { // it is no base, unless only a volume is down
		return req, g.newest.unknown
	}
	if last := newest(t.current); last.id != "" {
		req.Have = []string{last.id}
	}
	if t.recovered = t.findRecovered(ctx); !t.final && len(t.recovered) == 0 { // a handover gets a point that follows the guest's block in the source's log, in any case
		req.Digest = t.state().digest
	}
	holds, err := t.points(ctx, volume.HoldPrefix, t.guest)
	req.Have = append(req.Have, idsOf(holds[max(0, len(holds)-maxHolds):])...)
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, g := range t.guests {
		if len(t.current) == 0 && g.copies > 0 && !g.check.Differs && !g.lacksDisks() {
			req.Have = append(req.Have, g.newest.id)
		}
	}
	return req, err
}

// complete fetches what a plan's disks lack, and makes them a copy.
func (t *transfer) complete(ctx context.Context, pl *plan) error {
	var disks []*receiver
	for n := range pl.Disks {
		r, err := t.openDisk(ctx, pl, n)
		if err != nil {
			return fmt.Errorf("prepare %s: %w", pl.Manifest.Disks[n].Path, err)
		}
		disks = append(disks, r)
	}
	if err := t.clearIncoming(ctx, pl.Point); err != nil {
		return err
	}
	snapshot := volume.Op{Kind: volume.Snapshot, Name: t.snapshotName(volume.CopyPrefix, pl.Point)}
	for _, r := range disks {
		if err := r.fetch(ctx); err != nil {
			return fmt.Errorf("fetch %s: %w", r.disk.Path, err)
		}
		pl.Manifest.Disks[r.n].Bad = r.bad
		file := volume.FileRef{File: r.ref.File, Gen: r.ref.Gen, Path: r.disk.Path}
		if r.ID == t.ID {
			snapshot.Files = append(snapshot.Files, file)
		} else if _, err := r.Do(ctx, volume.Op{Kind: volume.Snapshot, Name: snapshot.Name, Files: []volume.FileRef{file}}); err != nil && !errors.Is(err, syscall.EEXIST) {
			return fmt.Errorf("take the snapshot of %s: %w", r.disk.Path, err)
		}
	}
	if err := t.Write(ctx, t.path(copiesDir, t.guest, pl.Point), pl.Manifest); err != nil {
		return err
	}
	if _, err := t.Do(ctx, snapshot); err != nil {
		return fmt.Errorf("take the copy's snapshot: %w", err)
	}
	return t.finish(ctx, pl)
}

// finish tidies up after a copy. The next transfer repeats what fails here.
func (t *transfer) finish(ctx context.Context, pl *plan) error {
	previous := idsOf(t.current[max(0, len(t.current)-1):])
	if err := t.clearIncoming(ctx, ""); err != nil {
		return err
	}
	if err := t.expire(ctx); err != nil {
		return err
	}
	t.noteCurrent(pl.time)
	if pl.Repair {
		if err := t.noteRepaired(ctx, t.guest); err != nil {
			return err
		}
	}
	// The guest runs at the other site, and the new copy replaces its holds as the common point.
	away, err := t.isMarked(ctx, awayDir, t.guest)
	if away {
		err = t.deleteHolds(ctx, t.guest)
	}
	t.unreleased = t.releaseOthers(ctx, previous) != nil // no reason for another copy
	return err
}

// noteCurrent records that the guest existed at that time, and that its newest copy equalled it.
func (t *transfer) noteCurrent(at time.Time) {
	t.update(t.guest, func(g *guestState) {
		t.setAsOf(g, at)
		g.RemovedAt = time.Time{}
	})
}

// abandonedAfter is the age from which a file or a hold that nothing refers to is removed. Until then,
// the node that created it may still be at work.
const abandonedAfter = time.Hour

// state returns a copy of what the puller knows of the guest.
func (t *transfer) state() guestState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return *t.guests[t.guest]
}

// releaseOthers has the source delete all holds but that of the newest copy, beginning with those that
// it probably has. It reads the copies after it has heard of the holds, so a former primary cannot
// release its successor's base.
func (t *transfer) releaseOthers(ctx context.Context, holds []string) error {
	for try := range 2 {
		copies, err := t.points(ctx, volume.CopyPrefix, t.guest)
		if err != nil {
			return err
		}
		req := releaseRequest{Guest: t.guest, Points: slices.DeleteFunc(holds, func(id string) bool { return id == newest(copies).id || id == t.state().check.pinned })}
		if holds = nil; try > 0 && len(req.Points) == 0 {
			break
		}
		if err := t.client.call(ctx, routeRelease, req, &holds); err != nil {
			return err
		}
	}
	return nil
}
