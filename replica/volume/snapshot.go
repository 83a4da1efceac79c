package volume

import "slices"

// A snapshot keeps a file's content as of one log entry, under a name that is unique for that file. It
// outlives the file, as on ZFS and Btrfs, so an image that was removed by mistake can be cloned from its last
// snapshot. Garbage collection reclaims the data that is no longer needed.

// The limits of snapshots. Beyond them, Snapshot and Clone fail without a change (Errno.Limit). All replicas
// have to agree on them, so other values need a new version of operations.
const (
	MaxLayers    = 64  // the objects that a read may have to search
	MaxSnapshots = 256 // of one file
	MaxTogether  = 64  // files of one entry
)

// snapshot is one snapshot of one file.
type snapshot struct {
	file       FileID // it may have been removed
	gen        uint32
	name, path string // path is where the file was, for display
	created    int64
	size       uint64
	mode       uint16
	uid, gid   uint32
	of         *layer
}

// snapshotOf returns the position of a file's snapshot with that name, or -1.
func (t *table) snapshotOf(f FileRef, name string) int {
	return slices.IndexFunc(t.snaps, func(s *snapshot) bool { return s.is(f, name) })
}

func (s *snapshot) is(f FileRef, name string) bool {
	return s.file == f.File && s.gen == f.Gen && s.name == name
}

// together applies an operation to all of op.Files, or to none. After a failure, r.Obj is the file that
// caused it.
func (v *Volume) together(op *Op, r *Result, check func(FileRef) Errno, do func(nth int, f FileRef)) {
	if len(op.Files) == 0 {
		r.Err = EINVAL
	}
	for i, f := range op.Files {
		if slices.ContainsFunc(op.Files[:i], func(o FileRef) bool { return o.File == f.File }) {
			r.Err = EINVAL
		} else {
			r.Err = check(f)
		}
		if r.Err != OK {
			if in, e := v.table.find(f.File, f.Gen); e == OK {
				r.Obj = WCC{Known: true, After: in.attr()}
			}
			return
		}
	}
	for i, f := range op.Files {
		do(i+1, f)
	}
}

// snapshot is Snapshot.
func (v *Volume) snapshot(index uint64, op *Op, r *Result) {
	t := &v.table
	if !goodName(op.Name) {
		r.Err = EINVAL
		return
	}
	v.together(op, r, func(f FileRef) Errno {
		in, e := t.find(f.File, f.Gen)
		if e == OK {
			e = in.regular()
		}
		if e == OK && t.snapshotOf(f, op.Name) >= 0 {
			e = EEXIST
		}
		if e == OK && t.countSnapshots(f) >= MaxSnapshots {
			e = ESNAPSHOTS
		}
		if e == OK && in.top.depth() >= MaxLayers {
			e = ELAYERS
		}
		return e
	}, func(nth int, f FileRef) {
		in := t.inodes[f.File]
		t.addSnapshot(in, t.freeze(in, newObject(index, nth), index), op.Name, f.Path, op.Time)
	})
}

// addSnapshot adds a snapshot of a file whose content is in the layer l.
func (t *table) addSnapshot(in *inode, l *layer, name, path string, now int64) {
	l.users++
	t.snaps = append(t.snaps, &snapshot{
		file: in.id, gen: in.gen, name: name, path: path, created: now,
		size: in.size, mode: in.mode, uid: in.uid, gid: in.gid, of: l,
	})
}

func (t *table) countSnapshots(f FileRef) (n int) {
	for _, s := range t.snaps {
		if s.file == f.File {
			n++
		}
	}
	return n
}

// Refuses returns EFULLTABLE for a snapshot or a clone while Options.TablesFull holds. Writes are
// not refused, because a guest cannot do without them.
func (v *Volume) Refuses(op *Op) Errno {
	if (op.Kind == Snapshot || op.Kind == Clone) && v.opt.TablesFull() {
		return EFULLTABLE
	}
	return OK
}

// rollback applies Rollback, which discards the file's current content. A node on which the file is active
// would continue with the stale caches of its kernel and its guest. So only the file's sole writer may
// request it.
func (v *Volume) rollback(index uint64, op *Op, r *Result) {
	t := &v.table
	v.together(op, r, func(f FileRef) Errno {
		in, e := t.find(f.File, f.Gen)
		if e == OK && t.snapshotOf(f, op.Name) < 0 {
			e = ENOENT
		}
		if e == OK && (in.fence.denies(op.Node) || in.fence != nil && len(without(in.fence.writers, op.Node)) > 0) {
			e = EFENCED
		}
		return e
	}, func(nth int, f FileRef) {
		in, s := t.inodes[f.File], t.snaps[t.snapshotOf(f, op.Name)]
		if in.top == nil {
			t.freeze(in, newObject(index, nth+len(op.Files)), index)
		}
		t.show(in, t.over(newObject(index, nth), s.of, index))
		in.size = s.size
		in.changed(op)
	})
}

// unsnapshot is DeleteSnapshot.
func (v *Volume) unsnapshot(op *Op, r *Result) {
	t := &v.table
	v.together(op, r, func(f FileRef) Errno {
		if t.snapshotOf(f, op.Name) < 0 {
			return ENOENT
		}
		return OK
	}, func(_ int, f FileRef) {
		at := t.snapshotOf(f, op.Name)
		t.release(t.snaps[at].of)
		t.snaps = slices.Delete(t.snaps, at, at+1)
	})
}

// clone applies Clone. The new file has the owner and the mode of its origin.
func (v *Volume) clone(index, term uint64, op *Op, r *Result) {
	t := &v.table
	dir, e := t.directory(op.File2, op.Gen2)
	if dir != nil {
		r.Dir2 = dir.before()
	}
	if r.Err = e; e != OK {
		return
	}
	if r.Err = checkClone(op, dir); r.Err != OK {
		return
	}
	from, e := t.origin(op)
	if r.Err = e; e != OK {
		return
	}
	if from.of == nil { // the file as it is
		in := t.inodes[op.File]
		if in.top.depth() >= MaxLayers {
			r.Err = ELAYERS
			return
		}
		from.of = t.freeze(in, newObject(index, 2), index)
	}
	in := &inode{
		id: FileID(index), gen: uint32(term), typ: Regular, nlink: 1, mode: from.mode, uid: from.uid, gid: from.gid,
		size: from.size, atime: op.Time, mtime: op.Time, ctime: op.Time,
	}
	t.add(in)
	t.show(in, t.over(newObject(index, 1), from.of, index))
	dir.enter(op.Name2, in)
	dir.changed(op)
	r.Obj, r.Dir2.After = WCC{Known: true, After: in.attr()}, dir.attr()
}

// checkClone checks the new name, as checkLink does.
func checkClone(op *Op, dir *inode) Errno {
	switch {
	case isDot(op.Name2):
		return EEXIST
	case !dir.permits(&op.Cred, mayExec|mayWrite):
		return EACCES
	}
	if e := checkName(&op.Cred, dir, op.Name2); e != OK {
		return e
	}
	if dir.dir.lookup(op.Name2) != 0 {
		return EEXIST
	}
	return OK
}

// origin returns the source of a clone. Its field of is nil for the file's current content.
func (t *table) origin(op *Op) (from snapshot, e Errno) {
	f := FileRef{File: op.File, Gen: op.Gen}
	if op.Name != "" {
		at := t.snapshotOf(f, op.Name)
		if at < 0 {
			return from, ENOENT
		}
		if t.snaps[at].of.depth() >= MaxLayers {
			return from, ELAYERS
		}
		return *t.snaps[at], OK
	}
	in, e := t.find(f.File, f.Gen)
	if e == OK {
		e = in.regular()
	}
	if e == OK {
		from = snapshot{size: in.size, mode: in.mode, uid: in.uid, gid: in.gid}
	}
	return from, e
}
