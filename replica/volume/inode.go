package volume

import (
	"maps"
	"math"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
)

// inode is one file of the volume. Only Apply changes it, under Volume.mu; but for named, which Paths may repair.
type inode struct {
	id         FileID
	gen        uint32
	typ        FileType
	exclusive  bool   // made by an Exclusive Create, with verifier
	mode       uint16 // 07777
	nlink      uint32
	shrinks    uint32 // counts truncations and punches, so that a read that ran beside one sees it; not saved
	uid, gid   uint32
	size       uint64 // Regular
	rdev       [2]uint32
	atime      int64
	mtime      int64
	ctime      int64
	verifier   uint64  // kept as long as the file
	target     *string // SymLink; few are, and all others are 8 bytes smaller
	dir        *directory
	ext        extent.Map // Regular, without top
	top        *layer     // Regular, once there was a snapshot or clone of it: has ext's place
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

// stamp returns the ctime of an operation that changes the file: the operation's time, or just
// after the last change when that is not later: a clock was ahead. NFS clients take attributes whose
// ctime went back for old ones and ignore them, and one whose ctime did not move for unchanged.
func (in *inode) stamp(now int64) int64 {
	if now <= in.ctime && in.ctime < math.MaxInt64 {
		return in.ctime + 1
	}
	return now
}

// shown returns the time that mtime and atime get from an operation that gives the file this ctime. rsync and
// incremental backups go by mtime: one that stayed in the future would hide each later change from them. Operations of
// older versions have it so (opVersion), and every replica has to agree.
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

// before remembers what an operation is about to change.
func (in *inode) before() WCC {
	a := in.attr()
	return WCC{
		Known: true, HasBefore: true,
		BeforeSize: a.SizeBytes, BeforeMtime: a.Mtime, BeforeCtime: a.Ctime, After: a,
	}
}

// table holds the inodes by id, and in a list in order of id. New ids are larger than all others,
// so that the list never needs sorting: the checkpoint and the digest walk it.
type table struct {
	inodes      map[FileID]*inode
	most        int // that inodes has held since it was made
	first, last *inode
	blocks      uint64 // allocated blocks of all objects
	newest      int64  // no inode has a later ctime
	changed     int64  // the time of the last operation applied since the table was loaded; 0: none
	attachments int    // to all files

	// Of files that have, or had, snapshots or clones (layer.go, snapshot.go).
	layers map[ObjectID]*layer // nil without any
	order  []*layer            // by id
	snaps  []*snapshot         // the oldest first
	letGo  uint64              // counts what ceases to use a layer, which may be work for GCTasks; not saved
}

// minShrink is the size from which on a table is worth to be made smaller.
const minShrink = 4096

func newTable() table { return table{inodes: make(map[FileID]*inode)} }

// add puts in behind all others; its id is larger than theirs.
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

// stamped notes that inodes may get the ctime of an operation of this time.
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
	// A map never shrinks: one that is created again gives the space for removed files back. It costs one
	// step for every three removals or more.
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
