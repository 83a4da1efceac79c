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
	"trinas/replica"
	"trinas/replica/text"
	"trinas/replica/volume"
)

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
	temp     string      // the path of the clone that replaces it
}

// restoration is the plan of one restore.
type restoration struct {
	source
	saved   Guest
	target  string // the guest's number afterwards
	isCopy  bool   // it is restored beside its original
	current Guest  // that has this number now; it may have no disks and no configuration
	steps   []step

	replaceOther bool // that may be another guest than saved
}

// Restore implements control.Protector. Repeating a restore that has failed completes it.
func (s *Service) Restore(ctx context.Context, req control.RestoreRequest) (control.Restored, error) {
	if err := cmp.Or(CheckGuest(req.Guest, false), CheckGuest(req.As, true)); err != nil {
		return control.Restored{}, err
	}
	r, out, err := s.plan(ctx, req)
	if err == nil && !req.DryRun {
		if out.Undo, err = r.run(ctx); err == nil {
			s.log.Info("a guest was restored", "event", "guest-restored", "volume", out.Volume, "guest", req.Guest, "from", out.From, "as", out.Guest)
		}
	}
	if err != nil {
		return out, fmt.Errorf("restore guest %s: %w", req.Guest, err)
	}
	return out, nil
}

func (s *Service) plan(ctx context.Context, req control.RestoreRequest) (r restoration, out control.Restored, err error) {
	if r.source, err = s.findSource(ctx, req); err != nil {
		return r, out, err
	}
	saved, pieces, notes, err := r.load(ctx, req.Guest)
	if err != nil {
		return r, out, err
	}
	r.saved, r.replaceOther = saved, req.Replace
	if out, err = r.plan(ctx, pieces, req.As, req.As == ""); err == nil {
		err = r.checkStopped(ctx)
	}
	out.Notes = append(notes, out.Notes...)
	return r, out, err
}

// plan finds the steps. as is the number of a copy, or "". Unless replace is set, the guest's number
// must be unused.
func (r *restoration) plan(ctx context.Context, pieces []piece, as string, replace bool) (out control.Restored, err error) {
	r.target, r.isCopy = cmp.Or(as, r.saved.ID), as != ""
	out = control.Restored{Guest: r.target, Volume: r.Name, From: r.id, Time: r.time}
	inv, err := r.readInventory(r.target)
	if err != nil {
		return out, err
	}
	guests, err := r.guests(ctx, inv)
	if err != nil {
		return out, err
	}
	r.current = guests[r.target]
	r.current.ID = r.target
	config := inv.config(r.target)
	if config != nil && len(withoutState(*config).Text) == 0 {
		config = nil // the caller has only reserved the number
	}
	switch {
	case !replace && (config != nil || len(r.current.Disks) > 0):
		return out, fmt.Errorf("guest %s %w: remove it, or restore a copy with another number for --as", r.target, control.ErrGuestExists)
	case config != nil && r.saved.Config != nil && config.Kind != r.saved.Config.Kind:
		return out, errors.New("its number now belongs to a guest of another type: restore it with --as NUMBER")
	case config != nil:
		r.current.Config = withoutState(*config)
		out.ReplacesOther = r.saved.Config != nil && !r.saved.Identity().Same(r.current.Identity())
	}
	if out.ReplacesOther && !r.replaceOther {
		return out, fmt.Errorf("its number now belongs to another guest (%s), and this is the state of an earlier one (%s): restore it with --as NUMBER, or add --replace",
			nameText(config), nameText(r.saved.Config))
	}
	for _, p := range pieces {
		st, err := r.stepFor(ctx, p)
		if err != nil {
			return out, err
		}
		r.steps = append(r.steps, st)
		out.Disks = append(out.Disks, control.RestoredDisk{Path: text.Name(st.to), Action: st.action})
	}
	if out.Config, out.Notes = r.restoredConfig(config); out.ReplacesOther {
		out.Notes = append(out.Notes, fmt.Sprintf("It replaces another guest (%s).", nameText(config)))
	}
	return out, nil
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
	if st.occupant, err = r.Find(ctx, st.to); err != nil {
		return st, err
	}
	switch {
	case r.isCopy && slices.ContainsFunc(r.steps, func(other step) bool { return other.to == st.to }):
		err = fmt.Errorf("two of its disks would both be named %s: restore it in place, or get them with trinas image clone --snapshot", st.to)
	case st.occupant.File == 0:
		st.action = actionCreate
	case r.isCopy || st.occupant.Type != volume.Regular:
		err = fmt.Errorf("%s exists already: remove it, or choose another number for --as", st.to)
	case st.occupant.File != p.File:
		st.action = actionReplace
	case p.from.Name == "":
		st.action = actionKeep
	default:
		st.action = actionRollback
	}
	return st, err
}

// affected returns the guest as it is now, with all files that the restore changes or detaches.
func (r *restoration) affected() Guest {
	g := Guest{ID: r.target, Config: r.current.Config}
	for _, d := range r.current.attached() {
		g.add(d)
	}
	for _, st := range r.steps {
		if st.occupant.File != 0 {
			g.add(Disk{Path: text.Name(st.to), File: st.occupant.File, Gen: st.occupant.Gen})
		}
	}
	return g
}

// checkStopped refuses a guest that may be running. Proxmox activates its disks before it starts it.
func (r *restoration) checkStopped(ctx context.Context) error {
	for _, d := range r.affected().Disks {
		state, err := r.node.ImageState(ctx, r.Name, string(d.Path))
		if err != nil {
			return err
		}
		if len(state.Writers) > 0 {
			return fmt.Errorf("%s: %w on %s: stop the guest, or restore beside it with --as NUMBER; if it is stopped, run trinas image deactivate there",
				d.Path, replica.ErrImageInUse, strings.Join(state.Writers, " and "))
		}
	}
	return nil
}

// run first does all that can lack space, without changing a disk. It returns the undo point.
func (r *restoration) run(ctx context.Context) (undo string, err error) {
	var clones []string
	defer func() {
		if err != nil {
			r.removeAll(context.WithoutCancel(ctx), clones)
		}
	}()
	var rolledBack []string
	for i, st := range r.steps {
		to := st.to
		switch st.action {
		case actionKeep:
			continue
		case actionRollback:
			rolledBack = append(rolledBack, to)
			continue
		case actionReplace:
			if _, err := r.MakeDir(ctx, recordDir); err != nil {
				return "", err
			}
			to = recordDir + "/" + clonePrefix + randomName()
			r.steps[i].temp = to
		}
		if err := r.clone(ctx, st.from, to); err != nil {
			return "", fmt.Errorf("%s: %w", st.to, err)
		}
		clones = append(clones, to)
		if err := r.patch(ctx, to, st.patches); err != nil {
			return "", fmt.Errorf("%s: %w", st.to, err)
		}
	}
	if g := r.affected(); len(g.Disks) > 0 {
		tag, err := r.tagOf(ctx, g)
		if err == nil {
			undo, err = r.takePoint(ctx, g, tag, true)
		}
		if err != nil {
			return "", fmt.Errorf("keep its present state: %w", err)
		}
	}
	if err := r.switchDisks(ctx, rolledBack); err != nil {
		return undo, fmt.Errorf("%w: %w", control.ErrPartlyRestored, err)
	}
	return undo, nil
}

// switchDisks changes the guest's existing disks.
func (r *restoration) switchDisks(ctx context.Context, rolledBack []string) error {
	if len(rolledBack) > 0 {
		if err := r.node.Rollback(ctx, r.Name, r.source.id, rolledBack, false); err != nil {
			return err
		}
	}
	for _, st := range r.steps {
		if st.action == actionReplace {
			if err := r.replace(ctx, st); err != nil {
				return fmt.Errorf("replace %s: %w", st.to, err)
			}
		}
	}
	return nil
}

// replace returns a step's clone its name. A node that is fenced from the old file may not do that
// until it has activated it.
func (r *restoration) replace(ctx context.Context, st step) error {
	from, err := r.Find(ctx, recordDir)
	if err != nil {
		return err
	}
	to, err := r.Find(ctx, path.Dir(st.to))
	if err != nil {
		return err
	}
	op := volume.Op{Kind: volume.Rename, File: from.File, Gen: from.Gen, Name: path.Base(st.temp), File2: to.File, Gen2: to.Gen, Name2: path.Base(st.to)}
	res, err := r.Do(ctx, op)
	if res.Err == volume.EFENCED && r.checkStopped(ctx) == nil {
		if _, err = r.node.TakeOver(ctx, r.Name, st.to, nil); err == nil {
			err = r.node.Deactivate(ctx, r.Name, st.to)
		}
		if err == nil {
			_, err = r.Do(ctx, op)
		}
	}
	return err
}

// removeAll removes the clones of a restore that has failed. It renames them first,
// so that they do not become the guest's newest trash.
func (r *restoration) removeAll(ctx context.Context, files []string) {
	ctx, cancel := context.WithTimeout(ctx, store.PrimaryWait)
	defer cancel()
	for _, file := range files {
		dir, err := r.Find(ctx, path.Dir(file))
		name := clonePrefix + randomName()
		if err == nil {
			_, err = r.Do(ctx, volume.Op{Kind: volume.Rename, File: dir.File, Gen: dir.Gen, Name: path.Base(file), File2: dir.File, Gen2: dir.Gen, Name2: name})
		}
		if err == nil {
			_, err = r.Do(ctx, volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: name})
		}
		if err != nil {
			r.log.Debug("a clone of a failed restore is left", "volume", r.Name, "path", file, "err", err)
		}
	}
}
