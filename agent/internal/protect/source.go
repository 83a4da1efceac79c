package protect

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/store"
)

// This file chooses what a restore, a mount, a test or an export starts from.

// removedTogether is how far apart the removals of a guest's disks may be if no saved configuration
// says which disks belong together.
const removedTogether = 5 * time.Minute

// source is a point, or the removal of a disk.
type source struct {
	guestVolume // the point's home, or the volume of that disk
	history     history
	id          string
	time        time.Time
	point       *point         // nil for the trash
	removed     store.Snapshot // for the trash
}

// removal is what the removal of a disk has meant for its guest. A greater one is the better source.
type removal int

const (
	// ofStrayDisk: no configuration has named the disk. It may be the target of a failed move, or the
	// half-written disk of an aborted restore from a backup.
	ofStrayDisk removal = iota
	// ofSpareDisk: the guest has continued without it. It was unused, or was moved.
	ofSpareDisk
	// ofGuest: the guest was destroyed or overwritten, or it lacks the disk now.
	ofGuest
)

// chooser has what findSource needs to know of one guest.
type chooser struct {
	*Service
	req     control.RestoreRequest
	history history
	present Guest // its Config is nil if it does not exist
}

// findSource returns the newest state of the guest that a request allows. The trash counts as such a state
// only if the guest has lost something with it, unless the request asks for the trash.
func (s *Service) findSource(ctx context.Context, req control.RestoreRequest) (found source, err error) {
	c := chooser{Service: s, req: req}
	if err := c.readHistory(ctx); err != nil {
		return found, err
	}
	points := slices.DeleteFunc(slices.Clone(c.history.points[req.Guest]), func(p point) bool { return !slices.ContainsFunc(p.disks, c.wants) })
	preferred, err := c.withoutStrays(ctx, points)
	if err != nil {
		return found, err
	}
	var trash source
	var kind removal
	if found = c.newestPoint(preferred); req.From == "" && req.At.IsZero() || req.From != "" && found.id == "" {
		if trash, kind, err = c.bestTrash(ctx); err != nil {
			return found, err
		}
	}
	if found.id == "" && kind != ofGuest {
		found = c.newestPoint(points)
	}
	switch {
	case trash.id == "":
	case req.Trash || req.From != "":
		found = trash
	case kind == ofGuest, kind == ofStrayDisk && c.mayBeLastState(trash, found.point):
		if found.id == "" || trash.isNewer(found) {
			found = trash
		}
	case found.id == "":
		return found, fmt.Errorf("it has no restore point, and the trash has only disks that it was not using, such as %s: "+
			"get one with trinas trash restore, or add --trash to return to the state at that removal", trash.removed.Path)
	}
	return found, c.checkFound(found)
}

// wants is false if the request is for another single disk.
func (c *chooser) wants(s store.Snapshot) bool {
	return c.req.Disk == "" || string(s.Path) == string(c.req.Disk)
}

// readHistory reads the volumes that answer. Only that of the guest's system disk is needed to tell which of its
// points is the newest.
func (c *chooser) readHistory(ctx context.Context) (err error) {
	if c.req.Volume != "" || c.node.IsWitness() {
		c.history, err = c.historyOf(ctx, c.req.Volume)
		return err
	}
	if c.history, err = c.Service.history(ctx); err != nil || len(c.history.unknown) == 0 || c.req.From != "" {
		return err
	}
	volumes, err := c.VolumesOf(c.req.Guest)
	if len(volumes) > 0 && c.history.unknown[volumes[0]] != nil {
		return fmt.Errorf("%w; for a point in another volume, give its ID from trinas points %s to --at", c.history.unknown[volumes[0]], c.req.Guest)
	}
	return err
}

// mayBeLastState reports whether a removed disk that no saved configuration names can still have been the guest's.
// That requires that the guest is gone, and that its newest point, if it has one, has that disk.
func (c *chooser) mayBeLastState(trash source, newest *point) bool {
	return c.present.Config == nil && (newest == nil || newest.disk(keyOf(trash.removed)) != nil)
}

func (c *chooser) checkFound(found source) error {
	switch req := c.req; {
	case found.id != "":
		return nil
	case c.history.absence() != nil && req.Volume == "":
		return fmt.Errorf("the volumes that answer have no such state of it: %w", c.history.absence())
	case req.Disk != "":
		return fmt.Errorf("it has no such state of the disk %.300s: check the name, and see trinas points %s and trinas trash list", req.Disk, req.Guest)
	case req.From != "":
		return fmt.Errorf("%.80q is neither one of its points nor one of its disks in the trash: see trinas points %s and trinas trash list", req.From, req.Guest)
	case !req.At.IsZero():
		return fmt.Errorf("it has no restore point that old: see trinas points %s", req.Guest)
	case req.Trash:
		return errors.New("it has no disk in the trash: see trinas trash list")
	}
	return errors.New("it has no restore point and no disk in the trash: see trinas points and trinas trash list")
}

// isNewer goes by a log that has both if there is one, because a clock may have been wrong.
func (s source) isNewer(other source) bool {
	for _, in := range []guestVolume{s.guestVolume, other.guestVolume} {
		if s.isIn(in) && other.isIn(in) {
			return s.history.order[in.ID][s.id] > s.history.order[in.ID][other.id]
		}
	}
	return !s.time.Before(other.time)
}

func (s source) isIn(v guestVolume) bool {
	return s.ID == v.ID || s.point != nil && s.point.isIn(v.Name)
}

// withoutStrays leaves out the points of disks that belonged to no guest, such as one that a destroyed guest has
// left behind. Those have a tag of their own, so one record for each tag tells.
func (c *chooser) withoutStrays(ctx context.Context, points []point) (kept []point, err error) {
	if c.req.From != "" || !c.proxmox.Present() {
		return points, nil
	}
	isStray := map[[2]string]bool{}
	for _, p := range slices.Backward(points) {
		holder := [2]string{p.home.Name, p.tag}
		if _, known := isStray[holder]; !known {
			g, err := guestVolume{c.Service, p.home}.readRecordAt(ctx, recordOf(p.ID))
			if isStray[holder] = err == nil && g.Config == nil; err != nil && !errors.Is(err, store.ErrNoRecord) {
				return nil, err
			}
		}
		if !isStray[holder] {
			kept = append(kept, p)
		}
	}
	slices.Reverse(kept)
	return kept, nil
}

// newestPoint returns the zero source if the request allows none of the points.
func (c *chooser) newestPoint(points []point) (found source) {
	req := c.req
	for _, p := range points {
		next := source{guestVolume: guestVolume{c.Service, p.home}, history: c.history, id: p.ID, time: p.Time, point: &p}
		switch {
		case !p.isIn(req.Volume):
		case p.ID == req.From:
			return next
		case req.From != "" || req.Trash || p.Undo:
		case req.At.IsZero():
			if found.id == "" || next.isNewer(found) {
				found = next
			}
		case !p.Time.Truncate(time.Second).After(req.At) && !p.Time.Before(found.time):
			found = next
		}
	}
	return found
}

// bestTrash returns the newest of the removals of the greatest kind, or the zero source.
func (c *chooser) bestTrash(ctx context.Context) (best source, kind removal, err error) {
	trash := slices.DeleteFunc(slices.Clone(c.history.trash), func(t store.Snapshot) bool {
		return GuestOf(string(t.Path)) != c.req.Guest || !c.wants(t) ||
			c.req.From != "" && t.Name != c.req.From || c.req.Volume != "" && t.In.Name != c.req.Volume
	})
	if len(trash) == 0 {
		return best, kind, nil
	}
	inv, err := c.readInventory(c.req.Guest)
	if err != nil {
		return best, kind, err
	}
	c.present, _ = presentGuest(ctx, inv, nil) // it is incomplete if a volume does not answer
	for _, in := range store.VolumesOf(trash) {
		v := guestVolume{c.Service, in}
		saved, err := v.savedConfigsOf(ctx, c.req.Guest)
		if err != nil {
			return best, kind, err
		}
		marks, err := readMarks(ctx, in)
		if err != nil {
			return best, kind, err
		}
		for _, t := range trash {
			if t.In.ID != v.ID {
				continue
			}
			next := source{guestVolume: v, history: c.history, id: t.Name, time: t.Time(), removed: t}
			if its := c.kindOf(t, newestNaming(saved, keyOf(t)), marks); best.id == "" || its > kind || its == kind && next.isNewer(best) {
				best, kind = next, its
			}
		}
	}
	return best, kind, nil
}

// kindOf judges a removal. was is the last saved guest that had the disk, or nil.
func (c *chooser) kindOf(t store.Snapshot, was *Guest, marks lineage) removal {
	now := c.present
	switch {
	case was == nil:
		return ofStrayDisk
	case was.disk(keyOf(t)).Unused, marks.has(removedDetached, keyOf(t)):
		return ofSpareDisk
	case now.Config == nil || now.lacksDisk || now.Changing() || marks.has(overwritten, keyOf(t)):
		return ofGuest
	case slices.ContainsFunc(was.Disks, func(d Disk) bool { return !d.Unused && !d.isCloudInit() && now.disk(d.key()) != nil }):
		return ofSpareDisk
	case slices.ContainsFunc(c.history.points[c.req.Guest], func(p point) bool { // a restore has replaced it
		return p.Undo && p.disk(keyOf(t)) != nil && t.Time().Sub(p.Time).Abs() < removedTogether
	}):
		return ofSpareDisk
	}
	return ofGuest
}
