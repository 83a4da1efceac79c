package volume

import (
	"errors"
	"fmt"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

const (
	maxDirEntries = 4096 // of one ReadDir
	entryOverhead = 200  // bytes that a ReadDir counts for an entry besides its name

	// readTries is how often a read starts again after a concurrent truncation, before it blocks truncations.
	readTries = 3
)

// Query answers a query from this replica's current state. The caller must know that the replica may answer.
// It may run concurrently with Apply and other queries. A READ uses op.Data's memory if that is large enough.
// An error other than *BadBlock means that this replica is broken, and must leave service. Reads do not
// change atime. As on ext4, a read during a write of the same bytes may return a mix of old and new. A Commit
// returns only the file's attributes. The caller is responsible for the durability of earlier writes, and for
// the verifier.
func (v *Volume) Query(op *Op) (Result, error) {
	var r Result
	if op.Kind.ReadsData() {
		err := v.read(op, &r)
		return r, err
	}
	v.mu.RLock()
	defer v.mu.RUnlock()
	if v.failure != nil {
		return r, v.failure
	}
	in, e := v.table.find(op.File, op.Gen)
	if r.Err = e; e != OK {
		return r, nil
	}
	self := WCC{Known: true, After: in.attr()}
	switch op.Kind {
	case GetAttr:
		r.Obj = self
	case FSStat:
		r.Obj = self
		r.Space = Space{TotalBytes: max(v.table.blocks, 1) * disk.BlockBytes, Files: uint64(len(v.table.inodes))}
	case Lookup:
		r.Dir = self
		v.lookup(in, op, &r)
	case Access:
		r.Obj = self
		r.Access = in.granted(&op.Cred, op.Count)
		if op.Count&AccessFence != 0 {
			r.Data = in.fence.encode()
		}
	case ReadLink:
		r.Obj = self
		if in.typ != SymLink {
			r.Err = EINVAL
			return r, nil
		}
		r.Data = []byte(*in.target)
	case ReadDir:
		r.Obj = self
		v.readDir(in, op, &r)
	case ReadMap:
		r.Obj = self
		in.readMap(op, &r)
	case Commit:
		r.Obj = self
		r.Err = in.checkCommit(&op.Cred)
	default:
		return r, fmt.Errorf("operation %d is no query", op.Kind)
	}
	return r, nil
}

// NextData returns the first allocated range of a regular file at or after off, like SEEK_DATA and SEEK_HOLE
// of lseek(2). end is 0 if only a hole follows.
func (v *Volume) NextData(id FileID, gen uint32, off uint64) (start, end uint64, e Errno) {
	v.mu.RLock()
	defer v.mu.RUnlock()
	in, e := v.table.find(id, gen)
	if e == OK {
		e = in.regular()
	}
	if e != OK {
		return 0, 0, e
	}
	start, end = in.nextData(off, in.size)
	return start, end, OK
}

// nextData is NextData with mu held, for the bytes before limit.
func (in *inode) nextData(off, limit uint64) (start, end uint64) {
	limit = min(limit, in.size)
	if off >= limit {
		return 0, 0
	}
	var first, stop uint64
	if in.top != nil {
		first, stop = in.top.next(off/disk.BlockBytes, extent.BlocksOf(limit))
	} else {
		first, stop = in.ext.NextBefore(off/disk.BlockBytes, extent.BlocksOf(limit))
	}
	if first == stop || first*disk.BlockBytes >= limit {
		return 0, 0
	}
	return max(off, first*disk.BlockBytes), min(limit, stop*disk.BlockBytes)
}

func (v *Volume) lookup(dir *inode, op *Op, r *Result) {
	if dir.typ != Directory {
		r.Err = ENOTDIR
		return
	}
	var in *inode
	switch {
	case isDot(op.Name) && !dir.permits(&op.Cred, mayExec):
		r.Err = EACCES
		return
	case op.Name == ".":
		in = dir
	case op.Name == "..":
		in = v.table.inodes[dir.dir.parent]
	default:
		if r.Err = checkName(&op.Cred, dir, op.Name); r.Err != OK {
			return
		}
		in = v.table.inodes[dir.dir.lookup(op.Name)]
	}
	if in == nil {
		r.Err = ENOENT
		return
	}
	r.Obj = WCC{Known: true, After: in.attr()}
}

// checkCommit requires the same permission as for a WRITE, as Linux does.
func (in *inode) checkCommit(c *Cred) Errno {
	if e := in.regular(); e != OK {
		return e
	}
	if !in.writable(c) {
		return EACCES
	}
	return OK
}

// readDir lists the names after the cookie op.Offset: as many as op.Count and op.Size allow, but at least
// one. A limit of 0 does not apply.
func (v *Volume) readDir(dir *inode, op *Op, r *Result) {
	if dir.typ != Directory {
		r.Err = ENOTDIR
		return
	}
	if !dir.permits(&op.Cred, mayRead) {
		r.Err = EACCES
		return
	}
	most := min(int(op.Count), maxDirEntries)
	if most == 0 {
		most = maxDirEntries
	}
	bytes := 0
	fits := func(name string) bool { // also counts the name
		bytes += len(name) + entryOverhead
		n := len(r.Entries)
		return n == 0 || n < most && (op.Size == 0 || bytes <= int(op.Size))
	}
	r.Entries = make([]DirEntry, 0, min(most, dir.dir.len()+2))
	if op.Offset < cookieDot && fits(".") {
		r.Entries = append(r.Entries, DirEntry{Name: ".", Cookie: cookieDot, Attr: dir.attr()})
	}
	if op.Offset < cookieDotDot {
		if !fits("..") {
			return
		}
		parent := v.table.inodes[dir.dir.parent]
		r.Entries = append(r.Entries, DirEntry{Name: "..", Cookie: cookieDotDot, Attr: parent.attr()})
	}
	for _, e := range dir.dir.entries[dir.dir.after(op.Offset):] {
		if e.file == 0 {
			continue
		}
		if !fits(e.name) {
			return
		}
		r.Entries = append(r.Entries, DirEntry{
			Name: e.name, Cookie: e.cookie, Attr: v.table.inodes[e.file].attr(),
		})
	}
	r.EOF = true
}

// read answers READ (RFC 1813 §3.3.6). It reads the object without the lock, and discards the result if the
// table shows a truncation or a removal in the meantime. It returns the attributes from before the read, so
// the bytes may be newer than them, but never older.
func (v *Volume) read(op *Op, r *Result) error {
	for try := 1; ; try++ {
		again, err := v.readOnce(op, r, try >= readTries)
		if isBad(err) { // a write may have come between the bytes and their checksum
			v.applyMu.Lock()
			again, err = v.readOnce(op, r, true)
			v.applyMu.Unlock()
		}
		if !again {
			return err
		}
	}
}

func (v *Volume) readOnce(op *Op, r *Result, keepLock bool) (again bool, err error) {
	if op.Kind == ReadSnapshot {
		return v.readSnapshot(op, r, keepLock)
	}
	v.mu.RLock()
	in, want, err := v.startRead(op, r)
	if want == 0 || err != nil {
		v.mu.RUnlock()
		return false, err
	}
	if in.top != nil {
		shrinks := in.shrinks
		return v.readLayers(in.top, op, r, want, keepLock, func() bool { return v.table.inodes[in.id] != in || in.shrinks != shrinks })
	}
	shrinks, check := in.shrinks, v.consistent()
	var few [4]Run
	holes := in.ext.Holes(few[:0], op.Offset, op.Offset+uint64(want))
	if !keepLock {
		v.mu.RUnlock()
	}
	buf := slices.Grow(op.Data[:0], want)[:want]
	got, missing, err := v.objects.ReadAt(in.id, buf, int64(op.Offset), check, holes)
	var suspect *BadBlock // its bytes are returned anyway
	if v.opt.Rescue != nil {
		if suspect, _ = errors.AsType[*BadBlock](err); suspect != nil {
			err = nil
		}
	}
	from := op.Offset + uint64(got) // an allocated block that starts here or later is missing
	if begin := op.Offset - op.Offset%disk.BlockBytes; got == 0 && !missing && err == nil && begin < from {
		// The object may end in the block that the read begins in, or before it.
		var n int
		if n, missing, err = v.objects.ReadAt(in.id, make([]byte, 1), int64(begin), false, nil); n == 0 {
			from = begin
		}
	}
	if !keepLock {
		v.mu.RLock()
	}
	now := v.table.inodes[in.id]
	removed := v.table.object(in.id) == nil // a snapshot may still have the object of a removed file
	gone := now != in                       // removed, or replaced with the table of a resync
	if missing {
		from -= from % disk.BlockBytes
	}
	first, end := in.ext.NextBefore(extent.BlocksOf(from), extent.BlocksOf(op.Offset+uint64(want)))
	damaged := first < end
	// A block that seems to be missing may have been written just now, unless the lock was held.
	again = gone || in.shrinks != shrinks || damaged && !keepLock
	v.mu.RUnlock()

	switch {
	case err != nil && !isBad(err):
		return false, v.failRead(fmt.Errorf("read object %s at %d: %w", v.fs.Path(object.Path(in.id)), op.Offset, err))
	case gone:
		if removed {
			v.objects.Drop(in.id) // we may have opened it again
		}
		return true, nil
	case isBad(err):
		return false, err
	case again:
		return true, nil
	case damaged:
		return false, v.objects.BadBlock(in.id, int64(first*disk.BlockBytes), object.LostData)
	}
	if suspect != nil {
		v.opt.Rescue(suspect)
	}
	for _, h := range holes { // which may have an indirect write
		clear(buf[h.Offset-op.Offset : h.End-op.Offset])
	}
	r.Data, r.Count = buf, uint32(want)
	return false, nil
}

// failRead is fail, unless this replica is only read from.
func (v *Volume) failRead(err error) error {
	if v.opt.Rescue != nil {
		return err
	}
	return v.fail(err)
}

// startRead checks the read, and fills in the reply except for the data. It returns the file, and how many
// bytes to read from its object. Called with mu held.
func (v *Volume) startRead(op *Op, r *Result) (in *inode, want int, err error) {
	*r = Result{}
	if v.failure != nil {
		return nil, 0, v.failure
	}
	in, e := v.table.find(op.File, op.Gen)
	if r.Err = e; e != OK {
		return nil, 0, nil
	}
	r.Obj = WCC{Known: true, After: in.attr()}
	if r.Err = in.regular(); r.Err != OK {
		return nil, 0, nil
	}
	if !in.readable(&op.Cred) {
		r.Err = EACCES
		return nil, 0, nil
	}
	if op.Offset >= in.size {
		r.EOF = true
		return nil, 0, nil
	}
	left := in.size - op.Offset
	want = int(min(uint64(op.Count), MaxIOBytes, left))
	r.EOF = uint64(want) == left
	if in.used() > 0 {
		return in, want, nil
	}
	r.Count = uint32(want)
	r.Data = slices.Grow(op.Data[:0], want)[:want]
	clear(r.Data)
	return nil, 0, nil
}
