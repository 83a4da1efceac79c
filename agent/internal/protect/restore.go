package protect

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/agent/pve"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file plans a restore. switch.go carries it out.

// The values of control.RestoredDisk.Action.
const (
	actionCreate   = "create"
	actionReplace  = "replace"
	actionRollback = "roll back"
	actionKeep     = "keep"
)

// step is what a restore does for one disk.
type step struct {
	piece
	action   string
	to       string
	occupant volume.Attr // the file that is at to now
	temp     string      // the path of the file that takes its place
	returns  bool        // that is no clone, but the disk itself, which an earlier restore has kept
}

// restoration is the plan of one restore.
type restoration struct {
	source
	saved   savedGuest
	target  string // the guest's number afterwards
	isCopy  bool   // it is restored beside its original
	current Guest  // that has this number now; it may have no disks and no configuration
	steps   []step

	replaceOther bool // that may be another guest than saved
	reserved     bool // the number has an empty configuration, which this restore or an interrupted one has made
	allowPartial bool
}

// Restore implements control.Protector. Repeating a restore that has failed completes it.
func (s *Service) Restore(ctx context.Context, req control.RestoreRequest) (control.Restored, error) {
	if err := cmp.Or(CheckGuest(req.Guest, false), CheckGuest(req.As, true)); err != nil {
		return control.Restored{}, err
	}
	out, err := s.restore(ctx, req)
	if err != nil {
		return out, fmt.Errorf("restore guest %s: %w", req.Guest, err)
	}
	if !req.DryRun {
		s.log.Info("a guest was restored", "event", "guest-restored", "volume", out.Volume, "guest", req.Guest, "from", out.From, "as", out.Guest)
	}
	return out, nil
}

func (s *Service) restore(ctx context.Context, req control.RestoreRequest) (out control.Restored, err error) {
	r := restoration{replaceOther: req.Replace, allowPartial: req.Partial}
	if r.source, err = s.findSource(ctx, req); err != nil {
		return out, err
	}
	if r.saved, err = r.load(ctx, req.Guest); err != nil {
		return out, err
	}
	if out, err = r.plan(ctx, req.As, req.As == ""); err != nil {
		return out, err
	}
	out.Undo, err = r.runIfStopped(ctx, req)
	return out, err
}

// plan finds the steps. as is the number of a copy, or "". Unless replace is set, the guest's number
// must be unused.
func (r *restoration) plan(ctx context.Context, as string, replace bool) (out control.Restored, err error) {
	r.target, r.isCopy = cmp.Or(as, r.saved.ID), as != ""
	out = control.Restored{Guest: r.target, Volume: r.Name, From: r.id, Time: r.time}
	config, err := r.findCurrent(ctx)
	switch {
	case err != nil:
		return out, err
	case !replace && (config != nil || len(r.current.Disks) > 0):
		return out, fmt.Errorf("guest %s %w: remove it, or restore a copy with another number for --as", r.target, control.ErrGuestExists)
	case config != nil && r.saved.Config != nil && config.Kind != r.saved.Config.Kind:
		return out, errors.New("its number now belongs to a guest of another type: restore it with --as NUMBER")
	case config != nil:
		out.ReplacesOther = r.saved.Config != nil && !r.saved.isSame(r.current)
	}
	if out.ReplacesOther && !r.replaceOther {
		return out, fmt.Errorf("its number now belongs to another guest (%s), and this is the state of an earlier one (%s): restore it with --as NUMBER, or add --replace",
			nameText(config), nameText(r.saved.Config))
	}
	for _, p := range r.saved.pieces {
		st, err := r.stepFor(ctx, p)
		if err != nil {
			return out, err
		}
		r.steps = append(r.steps, st)
		out.Disks = append(out.Disks, control.RestoredDisk{Path: text.Name(st.to), Action: st.action, Volume: st.in.Name})
	}
	r.restoreConfig(config, &out)
	if out.ReplacesOther {
		out.Notes = append(out.Notes, fmt.Sprintf("It replaces another guest (%s).", nameText(config)))
	}
	if len(out.Missing) > 0 && !r.allowPartial {
		return out, fmt.Errorf("its state in %s lacks %s, so nothing was changed: choose a restore point with --at, or add --partial to restore the rest",
			r.id, strings.Join(out.Missing, " and "))
	}
	return out, nil
}

// findCurrent finds the guest that has the target's number, and returns its whole configuration or nil.
func (r *restoration) findCurrent(ctx context.Context) (*pve.GuestConfig, error) {
	inv, err := r.readInventory(r.target)
	if err != nil {
		return nil, err
	}
	var volumes []guestVolume
	for _, p := range r.saved.pieces {
		if !slices.ContainsFunc(volumes, func(v guestVolume) bool { return v.ID == p.in.ID }) {
			volumes = append(volumes, guestVolume{r.Service, p.in})
		}
	}
	config := inv.config(r.target)
	r.current, err = presentGuest(ctx, inv, volumes)
	if r.reserved = config != nil && len(withoutState(*config).Text) == 0; r.reserved {
		config, r.current.Config = nil, nil
	}
	return config, err
}

func nameText(c *pve.GuestConfig) string {
	return cmp.Or(text.Line(IdentityOf(c, nil).Name), "without a name")
}

// ownerInName matches the guest's number in the name that Proxmox gives a disk.
var ownerInName = regexp.MustCompile(`^(vm|base|subvol)-[0-9]+-`)

// renamed returns the last two parts of a disk's path or volume name, for the copy of a guest.
func (r *restoration) renamed(file string) string {
	return r.target + "/" + ownerInName.ReplaceAllString(path.Base(file), "${1}-"+r.target+"-")
}

func (r *restoration) stepFor(ctx context.Context, p piece) (st step, err error) {
	st = step{piece: p, to: string(p.Path)}
	if images := path.Dir(path.Dir(st.to)); r.isCopy && p.Backing {
		st.to = path.Join(images, r.target, path.Base(st.to))
	} else if r.isCopy {
		st.to = path.Join(images, r.renamed(st.to))
	}
	if st.occupant, err = st.in.Find(ctx, st.to); err != nil {
		return st, err
	}
	switch {
	case slices.ContainsFunc(r.steps, func(other step) bool { return other.to == st.to && other.Volume == st.Volume }):
		err = fmt.Errorf("two of its disks would both be named %s: restore it in place, or get them with trinas image clone --snapshot", st.to)
	case st.occupant.File == 0:
		st.action = actionCreate
	case r.isCopy && !r.reserved || st.occupant.Type != volume.Regular:
		err = fmt.Errorf("%s exists already: remove it, or choose another number for --as", st.to)
	case r.isCopy || st.occupant.File != p.File:
		st.action = actionReplace
	case p.from.Name == "":
		st.action = actionKeep
	default:
		st.action = actionRollback
	}
	if err == nil && st.action == actionReplace && !r.isCopy && r.isUndo() {
		var kept volume.Attr
		kept, err = st.in.Find(ctx, keptPath(p.File, r.id))
		st.returns = kept.File == p.File
	}
	return st, err
}

func (r *restoration) isUndo() bool { return r.point != nil && r.point.Undo }

// affected returns the guest as it is now, with all files that the restore changes or detaches.
func (r *restoration) affected() Guest {
	g := Guest{ID: r.target, Config: r.current.Config, Volumes: r.current.Volumes, snapshots: r.current.snapshots}
	for _, d := range r.current.protected() {
		g.add(d)
	}
	for _, st := range r.steps {
		if st.occupant.File != 0 {
			d := Disk{Volume: st.Volume, Path: text.Name(st.to), File: st.occupant.File, Gen: st.occupant.Gen}
			if known := r.current.disk(d.key()); known != nil && !known.Unused {
				d.Source, d.Backing = known.Source, known.Backing
			}
			g.add(d)
		}
	}
	return g
}

// volumeOf returns the volume of one of a present guest's disks.
func (s *Service) volumeOf(d Disk) store.Volume {
	v, _ := s.client.ByID(d.Volume) // a volume that was deleted meanwhile fails each operation
	return v
}
