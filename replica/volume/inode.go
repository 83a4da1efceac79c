package volume

import (
	"maps"
	"math"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// inode is one file of the volume. Only Apply changes it, under Volume.mu, except that Paths may correct
// named.
type inode struct {
	id         FileID
	gen        uint32
	typ        FileType
	exclusive  bool   // created by an Exclusive Create, with verifier
	mode       uint16 // 07777
	nlink      uint32
	shrinks    uint32 // counts truncations and punches, so that a concurrent read notices them; not saved
	uid, gid   uint32
	size       uint64 // Regular
	rdev       [2]uint32
	atime      int64
	mtime      int64
	ctime      int64
	verifier   uint64  // kept as long as the file
	target     *string // SymLink; a pointer saves 8 bytes in all other inodes
	dir        *directory
	ext        extent.Map // Regular, without top
	top        *layer     // Regular; it replaces ext once the file has had a snapshot or a clone
	fence      *fence     // of an image that was activated, else nil; replaced, never changed
	prev, next *inode     // by id; see table
	named      place      // one of its names, as a hint; not saved
}

// dirBytes is the size that every directory shows, as a small one does on ext4.
const dirBytes = 4096

func (in *inode) attr() Attr {
	a := Attr{
		File: in.id, Gen: in.gen, Type: in.typ, Mode: uint32(in.mode), Nlink: in.nlink,
		UID: in.uid, GID: in.gid, Rdev: in.rdev,
		Atime: in.atime, Mtime: in.mtime, Ctime: in.ctime,
	}
	switch in.typ {
	case Regular:
		a.SizeBytes, a.UsedBytes = in.size, in.used()*disk.BlockBytes
	case Directory:
		a.SizeBytes, a.UsedBytes = dirBytes, dirBytes
	case SymLink:
		a.SizeBytes = uint64(len(*in.target))
	}
	return a
}

// stamp returns the ctime for an operation that changes the file. That is the operation's time, or just after
// the last change if a clock was ahead. NFS clients ignore attributes whose ctime has gone back, and regard a
// file with the same ctime as unchanged.
func (in *inode) stamp(now int64) int64 {
	if now <= in.ctime && in.ctime < math.MaxInt64 {
		return in.ctime + 1
	}
	return now
}

// shown returns the mtime and atime for an operation that gives the file this ctime. rsync and incremental
// backups rely on mtime, so one that stayed in the future would hide all later changes from them. Operations
// of older versions (opVersion) keep that behaviour, because all replicas have to agree.
func (op *Op) shown(ctime int64) int64 {
	if op.exact {
		return op.Time
	}
	return ctime
}

// changed marks content and inode as changed.
func (in *inode) changed(op *Op) {
	in.ctime = in.stamp(op.Time)
	in.mtime = op.shown(in.ctime)
}

// touched marks the inode as changed.
func (in *inode) touched(op *Op) { in.ctime = in.stamp(op.Time) }

// before records the attributes that an operation is about to change.
func (in *inode) before() WCC {
	a := in.attr()
	return WCC{
		Known: true, HasBefore: true,
		BeforeSize: a.SizeBytes, BeforeMtime: a.Mtime, BeforeCtime: a.Ctime, After: a,
	}
}

// table holds the inodes in a map by ID, and in a list in order of ID, which the checkpoint and the digest
// walk. New IDs are larger than all others, so the list never needs sorting.
type table struct {
	inodes      map[FileID]*inode
	most        int // the largest size of inodes since it was created
	first, last *inode
	blocks      uint64 // allocated blocks of all objects
	newest      int64  // no inode has a later ctime
	changed     int64  // the time of the last operation applied since the table was loaded; 0: none
	attachments int    // to all files

	// Of files that have, or had, snapshots or clones (layer.go, snapshot.go).
	layers map[ObjectID]*layer // nil without any
	order  []*layer            // by id
	snaps  []*snapshot         // the oldest first
	letGo  uint64              // counts the users that layers have lost, which may give GCTasks work; not saved
}

// minShrink is the smallest table that is worth shrinking.
const minShrink = 4096

func newTable() table { return table{inodes: make(map[FileID]*inode)} }

// add appends an inode, whose ID must be larger than all others.
func (t *table) add(in *inode) {
	t.inodes[in.id] = in
	t.most = max(t.most, len(t.inodes))
	in.prev = t.last
	if t.last != nil {
		t.last.next = in
	} else {
		t.first = in
	}
	t.last = in
	t.blocks += in.ext.Blocks
	t.attachments += in.fence.attachments()
	t.newest = max(t.newest, in.ctime)
}

// stamped records that inodes may get their ctime from an operation with this time.
func (t *table) stamped(now int64) {
	t.changed = now
	if now <= t.newest && t.newest < math.MaxInt64 {
		now = t.newest + 1 // as inode.stamp
	}
	t.newest = max(t.newest, now)
}

func (t *table) remove(in *inode) {
	delete(t.inodes, in.id)
	if in.prev != nil {
		in.prev.next = in.next
	} else {
		t.first = in.next
	}
	if in.next != nil {
		in.next.prev = in.prev
	} else {
		t.last = in.prev
	}
	in.prev, in.next = nil, nil
	t.blocks -= in.ext.Blocks
	t.setFence(in, nil)
	t.hide(in)
	// A Go map never shrinks, so a new one reclaims the memory of removed files. That costs at most one step
	// for every three removals.
	if t.most >= minShrink && len(t.inodes) <= t.most/4 {
		smaller := make(map[FileID]*inode, len(t.inodes))
		maps.Copy(smaller, t.inodes)
		t.inodes, t.most = smaller, len(smaller)
	}
}

// find returns the file that a handle names.
func (t *table) find(id FileID, gen uint32) (*inode, Errno) {
	in := t.inodes[id]
	if in == nil || in.gen != gen {
		return nil, ESTALE
	}
	return in, OK
}

// directory returns the directory that a handle names.
func (t *table) directory(id FileID, gen uint32) (*inode, Errno) {
	in, e := t.find(id, gen)
	if e == OK && in.typ != Directory {
		e = ENOTDIR
	}
	return in, e
}
