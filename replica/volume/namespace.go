package volume

import "strings"

// create is CREATE, MKDIR, SYMLINK and MKNOD (RFC 1813 §3.3.8 to §3.3.11).
func (v *Volume) create(index, term uint64, op *Op, r *Result) {
	dir, e := v.table.directory(op.File, op.Gen)
	if dir != nil {
		r.Dir = dir.before()
	}
	if r.Err = e; e != OK {
		return
	}
	if r.Err = checkCreate(op, dir); r.Err != OK {
		return
	}
	if child := v.table.inodes[dir.dir.lookup(op.Name)]; child != nil {
		v.createExisting(index, op, child, r)
		return
	}
	if r.Err = checkNew(op, dir); r.Err != OK {
		return
	}
	in := newInode(index, term, op, dir)
	v.table.add(in)
	dir.enter(op.Name, in)
	if in.typ == Directory {
		dir.nlink++
	}
	dir.changed(op)

	// The mode is set already. Only root may choose the owner and the group. Like the kernel's server, this
	// ignores them for other users.
	set := op.Set
	set.Mode = nil
	if !op.Cred.root() {
		set.UID, set.GID = nil, nil
	}
	if in.typ != Regular || value(set.Size) == 0 {
		set.Size = nil // it has that size already
	}
	if op.Kind == Create && op.How == Exclusive {
		set = SetAttrs{}
	}
	v.set(index, in, op, &set, op.Time)
	r.Obj = WCC{Known: true, After: in.attr()}
	r.Dir.After = dir.attr()
}

// checkCreate checks the arguments and the right to look the name up.
func checkCreate(op *Op, dir *inode) Errno {
	if op.Kind == Symlink {
		if e := checkTarget(op.Target); e != OK {
			return e
		}
	}
	if isDot(op.Name) {
		return EEXIST
	}
	if op.Kind == MkNod && (op.Type < Block || op.Type == SymLink) {
		return EINVAL
	}
	if e := checkName(&op.Cred, dir, op.Name); e != OK {
		return e
	}
	if op.Kind == Symlink && !dir.permits(&op.Cred, mayWrite) {
		return EACCES // the kernel's server checks this permission before it looks the name up
	}
	return OK
}

// checkNew checks whether a file with a new name may be created.
func checkNew(op *Op, dir *inode) Errno {
	set := &op.Set
	switch {
	case !dir.permits(&op.Cred, mayExec|mayWrite):
		return EACCES
	case op.Kind == MkNod && (op.Type == Block || op.Type == Char) && !op.Cred.root():
		return EPERM
	case set.Size != nil && op.Kind == Create && *set.Size > MaxFileBytes:
		return EFBIG
	case op.Cred.root() && (set.UID != nil && *set.UID == noOwner || set.GID != nil && *set.GID == noOwner):
		return EINVAL
	}
	return OK
}

func checkTarget(target string) Errno {
	switch {
	case target == "":
		return ENOENT
	case len(target) > TargetBytes:
		return ENAMETOOLONG
	case strings.Contains(target, "\x00"):
		return EINVAL
	}
	return OK
}

// InUse reports whether the name of an Exclusive Create belongs to a file whose content or attributes have
// changed since its creation. As in Linux's server (fs/nfsd/nfs3proc.c), the verifier then proves nothing:
// the file's creator has received its reply, and verifiers repeat, because Linux derives them from its uptime
// and a process ID. The primary proposes a Guarded Create instead, because createExisting must give the same
// result in every release.
func (v *Volume) InUse(op *Op) bool {
	v.mu.RLock()
	defer v.mu.RUnlock()
	dir, e := v.table.directory(op.File, op.Gen)
	if e != OK {
		return false
	}
	in := v.table.inodes[dir.dir.lookup(op.Name)]
	return in != nil && (in.size > 0 || in.mode != 0 || in.atime != in.ctime || in.mtime != in.ctime)
}

// createExisting answers the creation of an existing name. Like the kernel's server, an Unchecked creation
// returns a file of another type unchanged. The client's open then fails.
func (v *Volume) createExisting(index uint64, op *Op, child *inode, r *Result) {
	switch {
	case op.Kind != Create || op.How == Guarded:
		r.Err = EEXIST
		return
	case op.How == Exclusive:
		if !child.exclusive || child.verifier != op.Verifier {
			r.Err = EEXIST
			return
		}
		r.Obj = WCC{Known: true, After: child.attr()}
		return
	}
	r.Obj = child.before()
	if child.typ == Regular {
		set := SetAttrs{Size: op.Set.Size}
		r.Err = child.checkSet(&op.Cred, &set)
		if r.Err == OK && set.Size != nil && child.fence.denies(op.Node) {
			r.Err = EFENCED
		}
		if r.Err == OK {
			v.set(index, child, op, &set, child.stamp(op.Time))
		}
	}
	r.Obj.After = child.attr()
}

// newInode creates the inode of a new file. Its owner, group and mode follow inode_init_owner in fs/inode.c.
func newInode(index, term uint64, op *Op, dir *inode) *inode {
	in := &inode{
		id: FileID(index), gen: uint32(term), nlink: 1,
		uid: op.Cred.UID, gid: op.Cred.GID,
		mode:  uint16(value(op.Set.Mode) & modeAll),
		atime: op.Time, mtime: op.Time, ctime: op.Time,
	}
	inherits := dir.mode&modeSetGID != 0
	if inherits {
		in.gid = dir.gid
	}
	switch op.Kind {
	case Create:
		in.typ = Regular
		in.exclusive, in.verifier = op.How == Exclusive, op.Verifier
	case MkDir:
		in.typ, in.nlink, in.dir = Directory, 2, newDirectory(dir.id)
		in.mode &= modeNewDir
		if inherits {
			in.mode |= modeSetGID
		}
	case Symlink:
		in.typ, in.target, in.mode = SymLink, new(op.Target), modeSymlink
	case MkNod:
		in.typ = op.Type
		if op.Type == Block || op.Type == Char {
			in.rdev = op.Rdev
		}
	}
	// A user may not create a program that runs with a group that the user is not in (fs/inode.c,
	// mode_strip_sgid).
	if in.typ != Directory && inherits && in.mode&modeGrpExec != 0 &&
		!op.Cred.root() && !op.Cred.member(in.gid) {
		in.mode &^= modeSetGID
	}
	return in
}

// remove is REMOVE and RMDIR (RFC 1813 §3.3.12, §3.3.13).
func (v *Volume) remove(op *Op, r *Result) {
	dir, e := v.table.directory(op.File, op.Gen)
	if dir != nil {
		r.Dir = dir.before()
	}
	if r.Err = e; e != OK {
		return
	}
	if r.Err = checkRemoveName(op, dir); r.Err != OK {
		return
	}
	child := v.table.inodes[dir.dir.lookup(op.Name)]
	switch {
	case child == nil:
		r.Err = ENOENT
	case stickyDenies(&op.Cred, dir, child):
		r.Err = EPERM
	case op.Kind == Remove && child.typ == Directory:
		r.Err = EISDIR
	case op.Kind == RmDir && child.typ != Directory:
		r.Err = ENOTDIR
	case op.Kind == RmDir && child.dir.len() > 0:
		r.Err = ENOTEMPTY
	case child.fence.denies(op.Node):
		r.Err, r.Obj = EFENCED, child.before()
	default:
		dir.dir.remove(op.Name)
		v.unlink(op, dir, child)
		dir.changed(op)
		r.Dir.After = dir.attr()
	}
}

func checkRemoveName(op *Op, dir *inode) Errno {
	switch {
	case op.Kind == RmDir && op.Name == ".":
		return EINVAL // RFC 1813 §3.3.13
	case op.Kind == RmDir && op.Name == "..":
		return EEXIST // the same
	case isDot(op.Name):
		return EACCES
	case !dir.permits(&op.Cred, mayExec|mayWrite):
		return EACCES
	}
	return checkName(&op.Cred, dir, op.Name)
}

// unlink removes the link to child whose name was in dir. The last link removes the file.
func (v *Volume) unlink(op *Op, dir, child *inode) {
	if child.typ == Directory {
		child.nlink = 0
		dir.nlink--
	} else {
		child.nlink--
		child.touched(op)
	}
	if child.nlink > 0 {
		return
	}
	if op.Trash != "" && child.typ == Regular && child.size > 0 {
		v.table.trash(child, op, v.applied+1)
	}
	v.table.remove(child)
	if !child.ext.Empty() {
		v.after.remove = child.id
	}
}

// rename is RENAME (RFC 1813 §3.3.14; fs/nfsd/vfs.c nfsd_rename, fs/namei.c vfs_rename).
func (v *Volume) rename(op *Op, r *Result) {
	from, e := v.table.directory(op.File, op.Gen)
	to, e2 := v.table.directory(op.File2, op.Gen2)
	if from != nil {
		r.Dir = from.before()
	}
	if to != nil {
		r.Dir2 = to.before()
	}
	if r.Err = first(e, e2); r.Err != OK {
		return
	}
	if r.Err = checkRename(op, from, to); r.Err != OK {
		return
	}
	child := v.table.inodes[from.dir.lookup(op.Name)]
	if child == nil {
		r.Err = ENOENT
		return
	}
	r.Obj = child.before()
	old := v.table.inodes[to.dir.lookup(op.Name2)]
	r.Err = v.checkMove(op, from, to, child, old)
	if r.Err == EFENCED && !child.fence.denies(op.Node) {
		r.Obj = old.before() // the refusal is about the image at the target
	}
	if r.Err != OK || child == old {
		return // two names of one file: nothing to do
	}
	to.enter(op.Name2, child)
	if old != nil {
		v.unlink(op, to, old)
	}
	from.dir.remove(op.Name)
	if child.typ == Directory && from != to {
		child.dir.parent = to.id
		from.nlink--
		to.nlink++
	}
	child.touched(op)
	from.changed(op)
	if to != from {
		to.changed(op)
	}
	r.Obj.After, r.Dir.After, r.Dir2.After = child.attr(), from.attr(), to.attr()
}

func first(errs ...Errno) Errno {
	for _, e := range errs {
		if e != OK {
			return e
		}
	}
	return OK
}

func checkRename(op *Op, from, to *inode) Errno {
	c := &op.Cred
	switch {
	case !from.permits(c, mayExec|mayWrite), !to.permits(c, mayExec|mayWrite):
		return EACCES
	case op.Name == "" || isDot(op.Name) || op.Name2 == "" || isDot(op.Name2):
		return EPERM
	}
	return first(checkName(c, from, op.Name), checkName(c, to, op.Name2))
}

// checkMove checks whether child may move from one directory to another, and replace old.
func (v *Volume) checkMove(op *Op, from, to, child, old *inode) Errno {
	c := &op.Cred
	switch {
	case child.typ == Directory && v.within(to, child):
		return EINVAL
	case old != nil && old.typ == Directory && v.within(from, old):
		return ENOTEMPTY
	case child == old:
		return OK
	case stickyDenies(c, from, child), old != nil && stickyDenies(c, to, old):
		return EPERM
	case old != nil && child.typ == Directory && old.typ != Directory:
		return ENOTDIR
	case old != nil && child.typ != Directory && old.typ == Directory:
		return EISDIR
	case child.typ == Directory && from != to && !child.permits(c, mayWrite):
		return EACCES // its ".." changes
	case old != nil && old.typ == Directory && old.dir.len() > 0:
		return ENOTEMPTY
	case child.fence.denies(op.Node), old != nil && old.fence.denies(op.Node):
		return EFENCED
	}
	return OK
}

// within reports whether dir is top or below it.
func (v *Volume) within(dir, top *inode) bool {
	for dir != top && dir.id != RootID {
		dir = v.table.inodes[dir.dir.parent]
	}
	return dir == top
}

// link is LINK (RFC 1813 §3.3.15).
func (v *Volume) link(op *Op, r *Result) {
	in, e := v.table.find(op.File, op.Gen)
	dir, e2 := v.table.directory(op.File2, op.Gen2)
	if in != nil && e == OK {
		r.Obj = in.before()
	}
	if dir != nil {
		r.Dir2 = dir.before()
	}
	if r.Err = first(e, e2); r.Err != OK {
		return
	}
	if r.Err = checkLink(op, in, dir); r.Err != OK {
		return
	}
	dir.enter(op.Name2, in)
	in.nlink++
	in.touched(op)
	dir.changed(op)
	r.Obj.After, r.Dir2.After = in.attr(), dir.attr()
}

func checkLink(op *Op, in, dir *inode) Errno {
	c := &op.Cred
	switch {
	case in.typ == Directory:
		return EPERM
	case isDot(op.Name2):
		return EEXIST
	case !dir.permits(c, mayExec|mayWrite):
		return EACCES
	}
	if e := checkName(c, dir, op.Name2); e != OK {
		return e
	}
	switch {
	case dir.dir.lookup(op.Name2) != 0:
		return EEXIST
	case in.nlink >= MaxLinks:
		return EMLINK
	}
	return OK
}
