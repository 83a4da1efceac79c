package protect

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/pve"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// This file, config.go and sections.go plan a restore from the saved guest and the present. They do no I/O.
// present.go gathers the present, and switch.go carries the plan out.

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
	source   string      // its volume ID afterwards
	occupant volume.Attr // the file that is at to now
	temp     string      // the path of the file that takes its place
	returns  bool        // that is no clone, but the disk itself, which an earlier restore has kept
}

// plan is what one restore does.
type plan struct {
	saved savedGuest
	present
	req    control.RestoreRequest
	from   string // the ID of the source
	target string // the guest's number afterwards
	isCopy bool   // it is restored beside its original
	isUndo bool

	steps  []step
	spared []Disk // the saved disks that stay as they are
	out    control.Restored
}

// decide fills in the steps and the result.
func (r *plan) decide() error {
	if err := r.checkNumber(); err != nil {
		return err
	}
	skips := false // the disk on top of the following backing files
	for _, p := range r.saved.pieces {
		if !p.Backing {
			skips = r.spare(p) || r.lacksBase(p.Disk)
		}
		if skips {
			continue
		}
		st, err := r.stepFor(p)
		if err != nil {
			return err
		}
		r.steps = append(r.steps, st)
		r.out.Disks = append(r.out.Disks, control.RestoredDisk{Path: text.Name(st.to), Action: st.action, Volume: st.in.Name})
	}
	r.restoreConfig()
	why := strings.Join(r.saved.obstacles, "; ")
	switch {
	case len(r.steps) == 0:
		return fmt.Errorf("none of its disks can be restored: %s", cmp.Or(why, strings.Join(r.out.Notes, " ")))
	case len(r.out.Missing) > 0 && !r.req.Partial:
		if why != "" {
			why = " (" + why + ")"
		}
		return fmt.Errorf("its state in %s lacks %s%s, so nothing was changed: choose a restore point with --at, or add --partial to restore the rest",
			r.from, strings.Join(r.out.Missing, " and "), why)
	}
	return nil
}

func (r *plan) note(format string, args ...any) {
	r.out.Notes = append(r.out.Notes, fmt.Sprintf(format, args...))
}

// checkNumber refuses to replace a guest that is not the saved one.
func (r *plan) checkNumber() error {
	switch mustBeFree := r.isCopy || r.saved.mirrored && !r.saved.returns; {
	case mustBeFree && (r.config != nil || len(r.current.Disks) > 0):
		return fmt.Errorf("guest %s %w: remove it, or restore a copy with another number for --as", r.target, control.ErrGuestExists)
	case r.config != nil && r.req.Disk != "":
		return errors.New("its number now belongs to a guest: restore the disk with --as NUMBER")
	case r.config == nil || r.saved.Config == nil:
	case r.config.Kind != r.saved.Config.Kind:
		return errors.New("its number now belongs to a guest of another type: restore it with --as NUMBER")
	case r.saved.isSame(r.current):
	case !r.req.Replace:
		return fmt.Errorf("its number now belongs to another guest (%s), and this is the state of an earlier one (%s): restore it with --as NUMBER, or add --replace",
			nameText(r.config), nameText(r.saved.Config))
	default:
		r.out.ReplacesOther = true
		r.note("It replaces another guest (%s).", nameText(r.config))
	}
	return nil
}

func nameText(c *pve.GuestConfig) string {
	return cmp.Or(text.Line(IdentityOf(c, nil).Name), "without a name")
}

// identity returns what all files of one of the guest's disks have in common.
func (r *plan) identity(d Disk) fileKey {
	return r.marks.originOf(d.markKind(), r.saved.ID, d.key())
}

// counterpart returns the file that a saved disk is now, or nil. It is one of the guest's, or at the old path.
func (r *plan) counterpart(saved Disk) (found *Disk) {
	all := slices.Clone(r.current.Disks)
	if attr := r.files[saved.place()]; attr.Type == volume.Regular {
		all = append(all, Disk{Volume: saved.Volume, Path: saved.Path, File: attr.File, Gen: attr.Gen, Source: saved.Source})
	}
	for _, d := range all {
		switch {
		case d.Path != saved.Path && (d.Backing || saved.Backing || d.isBase() != saved.isBase() || d.owner() != saved.owner()):
		case d.key() == saved.key():
			return &d
		case found == nil && r.identity(d) == r.identity(saved) && r.saved.disk(d.key()) == nil && !r.isTaken(d.place()):
			found = &d
		}
	}
	return found
}

func (r *plan) isTaken(at place) bool {
	return slices.ContainsFunc(r.steps, func(st step) bool { return place{st.Volume, st.to} == at })
}

// excluded returns the disks that the guest's present tags keep out of the restore.
func (r *plan) excluded() []pve.ConfigDisk {
	if r.config == nil || r.out.ReplacesOther {
		return nil
	}
	return slices.DeleteFunc(r.config.Disks(), func(d pve.ConfigDisk) bool {
		return !d.Excluded || d.Unused() || slices.Contains(r.current.lacking, d.Source)
	})
}

// sharing says why a disk is not only this guest's, or returns "".
func (r *plan) sharing(d Disk) string {
	if other := r.usedBy[d.place()]; other != "" {
		return "guest " + other + " has it"
	} else if d.owner() != r.target {
		return "it belongs to number " + d.owner()
	}
	return ""
}

// spare reports whether a restore in place leaves a disk alone, and notes that.
func (r *plan) spare(p piece) bool {
	now, key := r.counterpart(p.Disk), KeyOf(r.saved.Config, p.Source)
	shared := r.sharing(*cmp.Or(now, &p.Disk))
	switch {
	case r.isCopy:
		return false
	case slices.ContainsFunc(r.excluded(), func(d pve.ConfigDisk) bool { return d.Key == key || now != nil && d.Source == now.Source }):
	case shared == "" || r.req.SharedDisks || r.req.Disk != "" || p.owner() == r.target && (now == nil || p.isBase()):
		return false
	default:
		name := string(p.Path)
		if key != "" {
			name = key + " (" + p.Source + ")"
		}
		r.note("%s is not rolled back, because %s. --shared-disks includes it.", name, shared)
	}
	r.spared = append(r.spared, p.Disk)
	return true
}

// lacksBase reports whether the template of a linked qcow2 clone is gone, and then counts that disk as lost.
func (r *plan) lacksBase(d Disk) bool {
	if d.basePath() == "" {
		return false
	}
	origin := func(file volume.FileID) volume.FileID {
		return r.marks.originOf(copiesBase, "", fileKey{d.Volume, file}).file
	}
	base := r.files[place{d.Volume, d.basePath()}].File
	// Releases up to 0.6.0 have not recorded it. But a base is older than its clones, and files are numbered in order.
	if base != 0 && (origin(base) == origin(d.Base) || d.Base == 0 && origin(base) < d.File) {
		return false
	}
	r.saved.lose(d, fmt.Sprintf("its base %s is gone or is another disk now, so restore that template first", d.basePath()))
	return true
}

// ownerInName matches the guest's number in the name that Proxmox gives a disk.
var ownerInName = regexp.MustCompile(`^(vm|base|subvol)-[0-9]+-`)

// renamed returns the last two parts of a disk's path or volume name, for the copy of a guest.
func (r *plan) renamed(file string) string {
	return r.target + "/" + ownerInName.ReplaceAllString(path.Base(file), "${1}-"+r.target+"-")
}

func (r *plan) stepFor(p piece) (st step, err error) {
	st = step{piece: p, to: string(p.Path)}
	now, images := r.counterpart(p.Disk), path.Dir(path.Dir(st.to))
	switch {
	case r.isCopy && p.Backing:
		st.to = path.Join(images, r.target, path.Base(st.to))
	case r.isCopy:
		st.to = path.Join(images, r.renamed(st.to))
	case now != nil:
		st.to = string(now.Path)
	}
	if at := (place{p.Volume, st.to}); r.isTaken(at) || !r.isCopy && now == nil && r.files[at].File != 0 && !r.supersedes(p) {
		if p.Backing {
			return st, fmt.Errorf("another file has the name of its backing file %s: restore it with --as NUMBER, or get its disks with trinas image clone --snapshot", st.to)
		}
		st.to = r.freeName(p, at)
		r.note("%s is restored as %s, because another disk has its name.", p.Path, path.Base(st.to))
	}
	st.occupant, st.source = r.files[place{p.Volume, st.to}], r.withPath(p.Source, st.to)
	switch {
	case st.occupant.File == 0:
		st.action = actionCreate
	case r.isCopy && !r.reserved || st.occupant.Type != volume.Regular:
		err = fmt.Errorf("%s exists already: remove it, or choose another number for --as", st.to)
	case !r.isCopy && now != nil && (p.isBase() && r.usedBy[now.place()] != "" || st.occupant.File == p.File && p.from.Name == ""):
		st.action = actionKeep
	case !r.isCopy && st.occupant.File == p.File:
		st.action = actionRollback
	default:
		st.action, st.returns = actionReplace, !r.isCopy && r.files[place{p.Volume, keptPath(p.File, r.from)}].File == p.File
	}
	return st, err
}

// supersedes reports whether a saved disk may replace the other file that is at its path.
func (r *plan) supersedes(p piece) bool {
	now := r.current.disk(fileKey{p.Volume, r.files[p.place()].File})
	switch {
	case r.saved.Config == nil && r.config == nil || p.isCloudInit(): // only the name counts
		return true
	case now == nil || r.sharing(*now) != "" || slices.ContainsFunc(r.excluded(), func(d pve.ConfigDisk) bool { return d.Source == now.Source }):
		return false
	}
	// Proxmox's snapshots exchange the files of a qcow2 chain.
	then, today := r.saved.chainOf(p.Disk), r.current.chainOf(*now)
	isAmong := func(disks []Disk) func(Disk) bool {
		return func(d Disk) bool {
			return slices.ContainsFunc(disks, func(other Disk) bool { return r.identity(other) == r.identity(d) })
		}
	}
	if slices.ContainsFunc(today, isAmong(r.saved.Disks)) {
		return len(then)+len(today) > 2 && slices.ContainsFunc(today, isAmong(then))
	}
	wasOverwritten := slices.ContainsFunc(r.marks.expectingSuccessor(r.target), func(f fileKey) bool {
		return isAmong(then)(Disk{Volume: f.volume, File: f.file, Path: p.Path})
	})
	key := KeyOf(r.saved.Config, then[0].Source)
	return r.out.ReplacesOther || (wasOverwritten || r.saved.returns) && !today[0].Unused && key == KeyOf(r.config, today[0].Source)
}

// diskNumber matches the end of a disk's name, which Proxmox keeps unique in its directory.
var diskNumber = regexp.MustCompile(`-disk-[0-9]+\.`)

// freeName returns a path beside wanted, as Proxmox would choose it. It avoids the names of all saved disks.
func (r *plan) freeName(p piece, wanted place) string {
	dir, used := path.Dir(wanted.path), map[string]bool{}
	for at := range r.files {
		// The clones of an interrupted copy are replaced.
		if at.volume == wanted.volume && path.Dir(at.path) == dir && !r.isCopy {
			used[diskNumber.FindString(at.path)] = true
		}
	}
	for _, d := range r.saved.Disks {
		if d.Volume == wanted.volume {
			used[diskNumber.FindString(string(d.Path))] = true
		}
	}
	for _, st := range r.steps {
		if st.Volume == wanted.volume {
			used[diskNumber.FindString(st.to)] = true
		}
	}
	prefix := map[bool]string{false: "vm", true: "base"}[p.isBase()]
	for n := 0; ; n++ {
		if !used[fmt.Sprintf("-disk-%d.", n)] {
			return fmt.Sprintf("%s/%s-%s-disk-%d%s", dir, prefix, path.Base(dir), n, path.Ext(wanted.path))
		}
	}
}

// withPath returns the volume ID that a disk has at another path. That of a linked clone keeps its base.
func (r *plan) withPath(source, file string) string {
	storage, volname, found := strings.Cut(source, ":")
	if !found {
		return ""
	}
	layout := r.storages[storage].Layout
	layout.Storage = storage // also one that is not ours, or is gone
	return layout.VolumeID(file, layout.BasePath(volname))
}

// affected returns the guest as it is now. Its protected disks are the files that the restore changes or detaches.
func (r *plan) affected() Guest {
	g := Guest{ID: r.target, Config: r.current.Config, Volumes: r.current.Volumes, snapshots: r.current.snapshots}
	g.standalone = r.current.standalone && len(g.Volumes) <= 1
	for _, d := range r.current.Disks {
		if r.isTaken(d.place()) {
			d.Unused, d.Excluded = false, false
		} else if r.req.Disk != "" {
			continue
		} else if r.sharing(r.current.chainOf(d)[0]) != "" {
			d.Excluded = true
		}
		g.add(d)
	}
	for _, st := range r.steps {
		if st.occupant.File != 0 {
			g.add(Disk{Volume: st.Volume, Path: text.Name(st.to), File: st.occupant.File, Gen: st.occupant.Gen})
		}
	}
	return g
}
