package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
)

// tableDecoder reads an image, or the records of a table file. The first thing wrong with the input
// is the error, and the decoder's offset is then close to it.
type tableDecoder struct {
	decoder
	err     error
	tops    map[*inode]ObjectID
	builder extentsBuilder

	// maps has the block maps that were left out of the image (FrozenTable).
	maps map[mapKey]*extents
	// similar has frozen block maps whose leaves are shared where they are equal.
	similar map[mapKey]*extents

	// If the input is a stream, the embedded decoder has only a window of it, which ok refills.
	stream  io.Reader // nil once it has ended
	passed  int64     // bytes before the window
	unread  int64     // at most this many bytes follow the window
	readErr error
}

// The size of a tableDecoder's window, and the minimum that it holds after ok. The minimum exceeds
// everything that is read between two calls of ok.
const (
	windowBytes    = 1 << 20
	minWindowBytes = 256 << 10
)

// readFrom makes a stream of at most size bytes the input.
func (d *tableDecoder) readFrom(stream io.Reader, size int64) {
	if want := int(min(size+1, windowBytes)); cap(d.b) < want {
		d.b = make([]byte, 0, want)
	}
	d.b, d.off, d.stream, d.passed, d.unread = d.b[:0], 0, stream, 0, size
	d.refill()
}

func (d *tableDecoder) refill() {
	d.passed += int64(d.off)
	d.b, d.off = d.b[:copy(d.b, d.b[d.off:])], 0
	for len(d.b) < cap(d.b) && d.stream != nil {
		n, err := d.stream.Read(d.b[len(d.b):cap(d.b)])
		d.b, d.unread = d.b[:len(d.b)+n], d.unread-int64(n)
		if err != nil {
			d.stream, d.unread = nil, 0
			if !errors.Is(err, io.EOF) {
				d.readErr, d.err = err, cmp.Or(d.err, err)
			}
		}
	}
}

func (d *tableDecoder) wrong(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf(format, args...)
	}
}

func (d *tableDecoder) ok() bool {
	if d.short {
		d.wrong("it ends too early")
	} else if d.stream != nil && d.left() < minWindowBytes {
		d.refill()
	}
	return d.err == nil
}

// count reads a number of things that take at least minBytes each.
func (d *tableDecoder) count(n uint64, minBytes int, what string) int {
	if left := int64(d.left()) + d.unread; n > uint64(left/int64(minBytes)) {
		d.wrong("it claims %d %s in %d bytes", n, what, left)
		return 0
	}
	return int(n)
}

// longBytes returns a copy of the next n bytes, which may be more than the window holds.
func (d *tableDecoder) longBytes(n int) (b []byte) {
	for len(b) < n && d.ok() {
		b = append(b, d.bytes(min(n-len(b), max(d.left(), 1)))...)
	}
	d.ok()
	return b
}

func (d *tableDecoder) mark() {
	if d.ok() && d.u8() != imageMark {
		d.wrong("a section does not end where it should")
	}
}

// decodeImage reads an image into v, which is new. The offset is where decoding stopped.
func decodeImage(v *Volume, b []byte) (offset int, err error) {
	d := &tableDecoder{decoder: decoder{b: b}}
	err = d.decodeImage(v)
	return d.off, err
}

func (d *tableDecoder) decodeImage(v *Volume) error {
	v.info = Info{ID: ID(d.u64()), Name: d.str16(), Created: d.i64()}
	v.conf = d.longBytes(d.count(uint64(d.u32()), 1, "bytes of configuration"))
	v.applied, v.term = d.u64(), d.u64()
	v.table, v.replyCache = newTable(), newReplies()
	d.decodeTable(&v.table, v.applied)
	d.mark()
	d.decodeReplies(&v.replyCache)
	d.mark()
	d.decodeLayers(&v.table)
	if d.ok() && d.left() != 0 {
		d.wrong("%d bytes are left over", d.left())
	}
	if d.ok() && (v.applied > 0 || len(v.table.inodes) > 0) { // else it was made empty
		d.err = v.table.check()
	}
	if d.ok() {
		v.table.noteNames(nil)
	}
	return d.err
}

func (d *tableDecoder) decodeTable(t *table, applied uint64) {
	for n := d.count(d.u64(), 72, "files"); n > 0 && d.ok(); n-- {
		in := d.decodeInode()
		if !d.ok() {
			return
		}
		if t.last != nil && in.id <= t.last.id || in.id == 0 || uint64(in.id) > applied {
			d.wrong("file %d is out of order", in.id)
			return
		}
		t.add(in)
	}
}

func (d *tableDecoder) decodeInode() *inode {
	in := &inode{id: FileID(d.u64()), gen: d.u32(), typ: FileType(d.u8())}
	flags := d.u8()
	in.exclusive = flags&inodeExclusive != 0
	in.mode = d.u16()
	in.nlink, in.uid, in.gid = d.u32(), d.u32(), d.u32()
	in.rdev = [2]uint32{d.u32(), d.u32()}
	in.atime, in.mtime, in.ctime = d.i64(), d.i64(), d.i64()
	in.verifier = d.u64()
	switch {
	case in.typ < Regular || in.typ > FIFO || flags&^(inodeExclusive|inodeFenced|inodeLayered|inodeAttached) != 0 || flags&(inodeFenced|inodeAttached) == inodeAttached || flags&inodeLayered != 0 && in.typ != Regular || in.mode&^modeAll != 0:
		d.wrong("file %d has type %d, flags %#x and mode %#o", in.id, in.typ, flags, in.mode)
	case in.typ == Regular:
		if in.size = d.u64(); in.size > MaxFileBytes {
			d.wrong("file %d has a size of %d bytes", in.id, in.size)
		}
		if flags&inodeLayered != 0 {
			if d.tops == nil {
				d.tops = make(map[*inode]ObjectID)
			}
			d.tops[in] = ObjectID(d.u64())
			break
		}
		in.ext = d.decodeExtents(mapKey{in.id, dataMap})
		if d.ok() && in.ext.anyAllocated(in.size, MaxFileBytes) {
			d.wrong("file %d has blocks past its end", in.id)
		}
	case in.typ == Directory:
		d.decodeDirectory(in)
	case in.typ == SymLink:
		in.target = new(d.str16())
	}
	if flags&inodeFenced != 0 {
		in.fence = &fence{writers: d.nodes(), barred: d.nodes()}
		if !ascending(in.fence.writers) || !ascending(in.fence.barred) || in.typ != Regular {
			d.wrong("file %d has an invalid fence", in.id)
		}
		if flags&inodeAttached != 0 {
			d.decodeAttached(in)
		}
	}
	return in
}

func (d *tableDecoder) decodeExtents(key mapKey) extents {
	if x := d.maps[key]; x != nil {
		return x.freeze()
	}
	if x := d.similar[key]; x != nil {
		d.builder.similar = *x
	}
	var e extent
	next := uint32(0)
	for n := d.count(uint64(d.u32()), encodedExtentBytes, "extents"); n > 0 && d.ok(); n-- {
		e = extent{num: d.u32(), changed: d.u64(), blocks: d.u16()}
		if e.blocks == extentBlocks {
			e.bits.assign(0, extentBlocks, true)
		} else if e.blocks != 0 {
			e.bits = d.bitmap()
		}
		switch {
		case e.num < next || e.num >= maxExtents || e.changed > maxChanged:
			d.wrong("object %d has extent %d, changed at %d, after extent %d", key.id, e.num, e.changed, next)
		case e.bits.count() != int(e.blocks):
			d.wrong("object %d, extent %d: %d blocks, not %d", key.id, e.num, e.bits.count(), e.blocks)
		default:
			d.builder.add(&e, runOf(&e))
		}
		next = e.num + 1
	}
	return d.builder.finish()
}

func (d *tableDecoder) decodeDirectory(in *inode) {
	in.dir = newDirectory(FileID(d.u64()))
	in.dir.cookie = d.u64()
	before := uint64(cookieDotDot)
	for n := d.count(uint64(d.u32()), 18, "names"); n > 0 && d.ok(); n-- {
		e := entry{cookie: d.u64(), file: FileID(d.u64()), name: d.str16()}
		if _, twice := in.dir.names[e.name]; twice || e.file == 0 || !goodName(e.name) {
			d.wrong("directory %d has a bad name %q", in.id, e.name)
			return
		}
		if e.cookie <= before || e.cookie > in.dir.cookie {
			d.wrong("directory %d: the cookie %d of %q is out of order", in.id, e.cookie, e.name)
			return
		}
		before = e.cookie
		in.dir.restore(e)
	}
}

func goodName(name string) bool {
	return name != "" && len(name) <= NameBytes && !isDot(name) && !strings.ContainsAny(name, "/\x00")
}

func (d *tableDecoder) decodeReplies(r *replyCache) {
	n := d.count(uint64(d.u32()), 20, "clients")
	if n > maxClients {
		d.wrong("it has %d clients, at most %d", n, maxClients)
	}
	last := uint64(0)
	for ; n > 0 && d.ok(); n-- {
		id, c := d.u64(), &client{last: d.u64()}
		replies := d.count(uint64(d.u32()), 22, "replies")
		if r.clients[id] != nil || c.last <= last || replies > maxReplies {
			d.wrong("client %#x is out of order or has %d replies", id, replies)
			return
		}
		last = c.last
		r.clients[id] = c
		c.replies = make([]reply, replies)
		for i := range c.replies {
			p := &c.replies[i]
			p.xid, p.sum, p.err = d.u32(), d.u32(), Errno(d.u16())
			p.file, p.gen = FileID(d.u64()), d.u32()
		}
	}
}
