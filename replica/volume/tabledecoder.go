package volume

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// tableDecoder reads an image, or the records of a table file. The first thing wrong with the input
// is the error, and the decoder's offset is then close to it.
type tableDecoder struct {
	wire.Decoder
	err     error
	tops    map[*inode]ObjectID
	builder extent.Builder

	// maps has the block maps that were left out of the image (FrozenTable).
	maps map[mapKey]*extent.Map
	// similar has frozen block maps whose leaves are shared where they are equal.
	similar map[mapKey]*extent.Map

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
	if want := int(min(size+1, windowBytes)); cap(d.Data) < want {
		d.Data = make([]byte, 0, want)
	}
	d.Data, d.Offset, d.stream, d.passed, d.unread = d.Data[:0], 0, stream, 0, size
	d.refill()
}

func (d *tableDecoder) refill() {
	d.passed += int64(d.Offset)
	d.Data, d.Offset = d.Data[:copy(d.Data, d.Data[d.Offset:])], 0
	for len(d.Data) < cap(d.Data) && d.stream != nil {
		n, err := d.stream.Read(d.Data[len(d.Data):cap(d.Data)])
		d.Data, d.unread = d.Data[:len(d.Data)+n], d.unread-int64(n)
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
	if d.Short {
		d.wrong("it ends too early")
	} else if d.stream != nil && d.Left() < minWindowBytes {
		d.refill()
	}
	return d.err == nil
}

// count reads a number of things that take at least minBytes each.
func (d *tableDecoder) count(n uint64, minBytes int, what string) int {
	if left := int64(d.Left()) + d.unread; n > uint64(left/int64(minBytes)) {
		d.wrong("it claims %d %s in %d bytes", n, what, left)
		return 0
	}
	return int(n)
}

// longBytes returns a copy of the next n bytes, which may be more than the window holds.
func (d *tableDecoder) longBytes(n int) (b []byte) {
	for len(b) < n && d.ok() {
		b = append(b, d.Bytes(min(n-len(b), max(d.Left(), 1)))...)
	}
	d.ok()
	return b
}

func (d *tableDecoder) mark() {
	if d.ok() && d.U8() != imageMark {
		d.wrong("a section does not end where it should")
	}
}

// decodeImage reads an image into v, which is new. The offset is where decoding stopped.
func decodeImage(v *Volume, b []byte) (offset int, err error) {
	d := &tableDecoder{Data: b}
	err = d.decodeImage(v)
	return d.Offset, err
}

func (d *tableDecoder) decodeImage(v *Volume) error {
	v.info = Info{ID: ID(d.U64()), Name: d.Str16(), Created: d.I64()}
	v.conf = d.longBytes(d.count(uint64(d.U32()), 1, "bytes of configuration"))
	v.applied, v.term = d.U64(), d.U64()
	v.table, v.replyCache = newTable(), newReplies()
	d.decodeTable(&v.table, v.applied)
	d.mark()
	d.decodeReplies(&v.replyCache)
	d.mark()
	d.decodeLayers(&v.table)
	if d.ok() && d.Left() != 0 {
		d.wrong("%d bytes are left over", d.Left())
	}
	if d.ok() && (v.applied > 0 || len(v.table.inodes) > 0) { // otherwise MakeEmpty has created it
		d.err = v.table.check()
	}
	if d.ok() {
		v.table.noteNames(nil)
	}
	return d.err
}

func (d *tableDecoder) decodeTable(t *table, applied uint64) {
	for n := d.count(d.U64(), 72, "files"); n > 0 && d.ok(); n-- {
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
	in := &inode{id: FileID(d.U64()), gen: d.U32(), typ: FileType(d.U8())}
	flags := d.U8()
	in.exclusive = flags&inodeExclusive != 0
	in.mode = d.U16()
	in.nlink, in.uid, in.gid = d.U32(), d.U32(), d.U32()
	in.rdev = [2]uint32{d.U32(), d.U32()}
	in.atime, in.mtime, in.ctime = d.I64(), d.I64(), d.I64()
	in.verifier = d.U64()
	switch {
	case in.typ < Regular || in.typ > FIFO || flags&^(inodeExclusive|inodeFenced|inodeLayered|inodeAttached) != 0 || flags&(inodeFenced|inodeAttached) == inodeAttached || flags&inodeLayered != 0 && in.typ != Regular || in.mode&^modeAll != 0:
		d.wrong("file %d has type %d, flags %#x and mode %#o", in.id, in.typ, flags, in.mode)
	case in.typ == Regular:
		if in.size = d.U64(); in.size > MaxFileBytes {
			d.wrong("file %d has a size of %d bytes", in.id, in.size)
		}
		if flags&inodeLayered != 0 {
			if d.tops == nil {
				d.tops = make(map[*inode]ObjectID)
			}
			d.tops[in] = ObjectID(d.U64())
			break
		}
		in.ext = d.decodeExtents(mapKey{in.id, dataMap})
		if d.ok() && in.ext.AnyAllocated(in.size, MaxFileBytes) {
			d.wrong("file %d has blocks past its end", in.id)
		}
	case in.typ == Directory:
		d.decodeDirectory(in)
	case in.typ == SymLink:
		in.target = new(d.Str16())
	}
	if flags&inodeFenced != 0 {
		in.fence = &fence{writers: readNodes(&d.Decoder), barred: readNodes(&d.Decoder)}
		if !ascending(in.fence.writers) || !ascending(in.fence.barred) || in.typ != Regular {
			d.wrong("file %d has an invalid fence", in.id)
		}
		if flags&inodeAttached != 0 {
			d.decodeAttached(in)
		}
	}
	return in
}

func (d *tableDecoder) decodeExtents(key mapKey) extent.Map {
	if x := d.maps[key]; x != nil {
		return x.Freeze()
	}
	if x := d.similar[key]; x != nil {
		d.builder.Similar = *x
	}
	var e extent.Extent
	next := uint32(0)
	for n := d.count(uint64(d.U32()), extent.EncodedExtentBytes, "extents"); n > 0 && d.ok(); n-- {
		e = extent.Extent{Num: d.U32(), Changed: d.U64(), Blocks: d.U16()}
		if e.Blocks == extent.Blocks {
			e.Bits.Assign(0, extent.Blocks, true)
		} else if e.Blocks != 0 {
			e.Bits = extent.ReadBitmap(&d.Decoder)
		}
		switch {
		case e.Num < next || e.Num >= extent.MaxCount || e.Changed > extent.MaxChanged:
			d.wrong("object %d has extent %d, changed at %d, after extent %d", key.id, e.Num, e.Changed, next)
		case e.Bits.Count() != int(e.Blocks):
			d.wrong("object %d, extent %d: %d blocks, not %d", key.id, e.Num, e.Bits.Count(), e.Blocks)
		default:
			d.builder.Add(&e, extent.RunOf(&e))
		}
		next = e.Num + 1
	}
	return d.builder.Finish()
}

func (d *tableDecoder) decodeDirectory(in *inode) {
	in.dir = newDirectory(FileID(d.U64()))
	in.dir.cookie = d.U64()
	before := uint64(cookieDotDot)
	for n := d.count(uint64(d.U32()), 18, "names"); n > 0 && d.ok(); n-- {
		e := entry{cookie: d.U64(), file: FileID(d.U64()), name: d.Str16()}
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
	n := d.count(uint64(d.U32()), 20, "clients")
	if n > maxClients {
		d.wrong("it has %d clients, at most %d", n, maxClients)
	}
	last := uint64(0)
	for ; n > 0 && d.ok(); n-- {
		id, c := d.U64(), &client{last: d.U64()}
		replies := d.count(uint64(d.U32()), 22, "replies")
		if r.clients[id] != nil || c.last <= last || replies > maxReplies {
			d.wrong("client %#x is out of order or has %d replies", id, replies)
			return
		}
		last = c.last
		r.clients[id] = c
		c.replies = make([]reply, replies)
		for i := range c.replies {
			p := &c.replies[i]
			p.xid, p.sum, p.err = d.U32(), d.U32(), Errno(d.U16())
			p.file, p.gen = FileID(d.U64()), d.U32()
		}
	}
}
