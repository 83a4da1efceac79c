package protect

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"

	"trinas/agent/control"
	"trinas/agent/internal/store"
	"trinas/replica"
	"trinas/replica/volume"
)

// This file changes the disks of a guest that is restored. DESIGN.md has its crash table.

// run first does all that can lack space, without changing a disk. It returns the undo point.
func (r *restoration) run(ctx context.Context) (undo string, err error) {
	var cloned []step
	defer func() {
		if err != nil {
			r.removeClones(context.WithoutCancel(ctx), cloned)
		}
	}()
	for i := range r.steps {
		st := &r.steps[i]
		switch {
		case st.returns:
			st.temp = keptPath(st.File, r.id)
			continue
		case st.action == actionReplace:
			st.temp = recordDir + "/" + clonePrefix + randomName()
			_, err = st.in.MakeDir(ctx, recordDir)
		case st.action == actionCreate:
			st.temp = st.to
		default:
			continue
		}
		if err == nil {
			err = clone(ctx, st.in, st.from, st.temp)
		}
		if err == nil {
			cloned = append(cloned, *st)
			err = cmp.Or(patch(ctx, st.in, st.temp, st.patches), r.markClone(ctx, *st))
		}
		if err != nil {
			return "", fmt.Errorf("%s in volume %s: %w", st.to, st.in.Name, err)
		}
	}
	if undo, err = r.takeUndoPoint(ctx); err != nil {
		return "", fmt.Errorf("keep its present state: %w", err)
	}
	if err := r.switchDisks(ctx, undo); err != nil {
		return undo, fmt.Errorf("%w: %w", control.ErrPartlyRestored, err)
	}
	r.endSuccessions(ctx)
	return undo, nil
}

// markClone records that a step's clone, and the file that it replaces, are the saved disk.
func (r *restoration) markClone(ctx context.Context, st step) error {
	if r.isCopy || r.saved.mirrored && (st.action == actionCreate || st.isBase() || r.out.ReplacesOther) {
		return nil
	}
	disk := st.Disk
	if r.saved.mirrored { // the guest's earlier points here have the occupant
		disk.File = st.occupant.File
	}
	clone, err := st.in.Find(ctx, st.temp)
	files := []volume.Attr{clone}
	if st.action == actionReplace && !r.out.ReplacesOther && !st.isBase() {
		files = append(files, st.occupant)
	}
	for _, f := range files {
		if err == nil {
			err = writeMark(ctx, st.in, mark{disk.markKind(), r.target, fileKey{st.Volume, f.File}, f.Gen, r.identity(disk).file})
		}
	}
	return err
}

// takeUndoPoint returns "" if the guest has no disks now.
func (r *restoration) takeUndoPoint(ctx context.Context) (id string, err error) {
	g := r.affected()
	if len(g.protected()) == 0 {
		return "", nil
	}
	home := r.homeOf(g)
	h, err := r.Service.history(ctx, home)
	if err != nil {
		return "", err
	}
	r.named = h.named
	owner, err := home.presentHolder(ctx, h, g)
	if err != nil {
		return "", err
	}
	p, err := home.takePoint(ctx, g, owner.tag, replica.UndoSuffix)
	return p.ID, err
}

// switchDisks changes the guest's existing disks.
func (r *restoration) switchDisks(ctx context.Context, undo string) error {
	rolledBack := map[string][]string{}
	var volumes []string
	for _, st := range r.steps {
		if name := st.in.Name; st.action == actionRollback {
			if rolledBack[name] = append(rolledBack[name], st.to); !slices.Contains(volumes, name) {
				volumes = append(volumes, name)
			}
		}
	}
	for _, name := range volumes {
		for files := range slices.Chunk(rolledBack[name], volume.MaxTogether) {
			if err := r.node.Rollback(ctx, name, r.id, files, false); err != nil {
				return err
			}
		}
	}
	for _, st := range r.steps {
		if st.action == actionReplace {
			if err := r.replace(ctx, st, undo); err != nil {
				return fmt.Errorf("replace %s in volume %s: %w", st.to, st.in.Name, err)
			}
		}
	}
	return nil
}

// keptPath is where a replaced disk stays for as long as its undo point. Proxmox's snapshots of a raw disk
// belong to the file, so a clone from the undo point would lack them.
func keptPath(file volume.FileID, undo string) string {
	return fmt.Sprintf("%s/%s%d-%s", pointsDir, keptPrefix, file, undo)
}

// replace puts a step's file in the place of its occupant.
func (r *restoration) replace(ctx context.Context, st step, undo string) error {
	if len(r.named[fileKey{st.Volume, st.occupant.File}]) > 0 {
		dir, err := st.in.MakeDir(ctx, pointsDir)
		if err == nil {
			err = r.doUnfenced(ctx, st, volume.Op{Kind: volume.Link, File: st.occupant.File, Gen: st.occupant.Gen,
				File2: dir.File, Gen2: dir.Gen, Name2: path.Base(keptPath(st.occupant.File, undo))})
		}
		if err != nil {
			return err
		}
	}
	from, err := st.in.Find(ctx, path.Dir(st.temp))
	if err != nil {
		return err
	}
	to, err := st.in.Find(ctx, path.Dir(st.to))
	if err != nil {
		return err
	}
	return r.doUnfenced(ctx, st, volume.Op{Kind: volume.Rename, File: from.File, Gen: from.Gen, Name: path.Base(st.temp), File2: to.File, Gen2: to.Gen, Name2: path.Base(st.to)})
}

// doUnfenced executes an operation on a step's occupant. A node that is fenced from that file may not do so
// until it has activated it.
func (r *restoration) doUnfenced(ctx context.Context, st step, op volume.Op) error {
	res, err := st.in.Do(ctx, op)
	if res.Err == volume.EFENCED && r.checkStopped(ctx, false) == nil {
		if err = r.release(ctx, st.in, st.to, nil); err == nil {
			_, err = st.in.Do(ctx, op)
		}
	}
	return err
}

// removeClones removes those of a restore that has failed. It renames them first, so that they do not
// enter the trash.
func (r *restoration) removeClones(ctx context.Context, cloned []step) {
	for _, st := range cloned {
		ctx, cancel := context.WithTimeout(ctx, store.PrimaryWait)
		dir, err := st.in.Find(ctx, path.Dir(st.temp))
		name := clonePrefix + randomName()
		if err == nil {
			_, err = st.in.Do(ctx, volume.Op{Kind: volume.Rename, File: dir.File, Gen: dir.Gen, Name: path.Base(st.temp), File2: dir.File, Gen2: dir.Gen, Name2: name})
		}
		if err == nil {
			_, err = st.in.Do(ctx, volume.Op{Kind: volume.Remove, File: dir.File, Gen: dir.Gen, Name: name})
		}
		if cancel(); err != nil {
			r.log.Debug("a clone of a failed restore is left", "volume", st.in.Name, "path", st.temp, "err", err)
		}
	}
}

func patch(ctx context.Context, v store.Volume, file string, patches []Patch) error {
	for _, p := range patches {
		attr, err := v.Find(ctx, file)
		if err == nil {
			_, err = v.Do(ctx, volume.Op{Kind: volume.Write, File: attr.File, Gen: attr.Gen, Offset: p.Offset, Data: p.Data})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
