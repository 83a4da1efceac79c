package volume

import (
	"fmt"

	"trinas/replica/volume/internal/wire"
)

const (
	resultVersion  = 1
	attrBytes      = 76
	minEntryBytes  = 8 + 2 + attrBytes
	maxResultNames = maxDirEntries
)

// Bits of a result's flags byte, all in use.
const (
	flagEOF        = 1 << 0
	flagObj        = 1 << 1
	flagObjBefore  = 1 << 2
	flagDir        = 1 << 3
	flagDirBefore  = 1 << 4
	flagDir2       = 1 << 5
	flagDir2Before = 1 << 6
	flagSpace      = 1 << 7
)

// Encode appends the result to buf, and returns the extended slice. It leaves out a WCC that is not Known.
// Little endian:
//
//	 0       1       2       4               8               12                      20
//	+-------+-------+-------+---------------+---------------+-----------------------+
//	|version| flags |  err  |    access     |     count     |       verifier        |
//	+-------+-------+-------+---------------+---------------+-----------------------+
//	| obj, dir, dir2, each if its flag is set: [size 8, mtime 8, ctime 8,] attr 76   |
//	+--------------------------------------------------------------------------------+
//	| space, if its flag is set: total 8, free 8, files 8                            |
//	+--------------------------------------------------------------------------------+
//	| entries 4, each: cookie 8, name (16-bit length and bytes), attr 76             |
//	+--------------------------------------------------------------------------------+
//	| length 4, data                                                                 |
//	+--------------------------------------------------------------------------------+
//
// attr: file 8, gen 4, type 1, 0 1, mode 2, nlink 4, uid 4, gid 4, size 8, used 8, major 4,
// minor 4, atime 8, mtime 8, ctime 8. An entry whose Attr.File is 0 has no attributes.
func (r *Result) Encode(buf []byte) []byte {
	var flags uint8
	set := func(on bool, bit uint8) {
		if on {
			flags |= bit
		}
	}
	set(r.EOF, flagEOF)
	set(r.Obj.Known, flagObj)
	set(r.Obj.Known && r.Obj.HasBefore, flagObjBefore)
	set(r.Dir.Known, flagDir)
	set(r.Dir.Known && r.Dir.HasBefore, flagDirBefore)
	set(r.Dir2.Known, flagDir2)
	set(r.Dir2.Known && r.Dir2.HasBefore, flagDir2Before)
	set(r.Space != Space{}, flagSpace)

	b := append(buf, resultVersion, flags)
	b = wire.AppendU16(b, uint16(r.Err))
	b = wire.AppendU32(b, r.Access)
	b = wire.AppendU32(b, r.Count)
	b = wire.AppendU64(b, r.Verifier)
	b = r.Obj.append(b)
	b = r.Dir.append(b)
	b = r.Dir2.append(b)
	if flags&flagSpace != 0 {
		b = wire.AppendU64(b, r.Space.TotalBytes)
		b = wire.AppendU64(b, r.Space.FreeBytes)
		b = wire.AppendU64(b, r.Space.Files)
	}
	b = wire.AppendU32(b, uint32(len(r.Entries)))
	for i := range r.Entries {
		b = wire.AppendU64(b, r.Entries[i].Cookie)
		b = wire.AppendStr16(b, r.Entries[i].Name)
		b = r.Entries[i].Attr.append(b)
	}
	b = wire.AppendU32(b, uint32(len(r.Data)))
	return append(b, r.Data...)
}

// MaxResultHeadBytes is the largest size of an encoded Result without its entries and Data.
const MaxResultHeadBytes = 512

// AnswerBytes returns the largest size of the encoded Result for an encoded operation, which need not be
// valid.
func AnswerBytes(op []byte) int {
	if len(op) < opFixedBytes {
		return MaxResultHeadBytes
	}
	d := wire.Decoder{Data: op, Offset: opFixedBytes + 4*int(op[offGroups])}
	switch Kind(op[offKind]) {
	case ReadLink:
		return MaxResultHeadBytes + maxName
	case Read, ReadSnapshot:
		d.U64()
		return MaxResultHeadBytes + int(min(d.U32(), MaxIOBytes))
	case ReadDir:
		d.U64()
		d.U32()
		return MaxResultHeadBytes + int(min(d.U32(), MaxIOBytes)) // each entry counts as more than it takes
	}
	return MaxResultHeadBytes
}

// Decode reads what Encode wrote; Data aliases b.
func (r *Result) Decode(b []byte) error {
	*r = Result{}
	d := &wire.Decoder{Data: b}
	if v := d.U8(); v != resultVersion {
		return fmt.Errorf("result of format %d: this node knows up to %d; upgrade trinas on this node",
			v, resultVersion)
	}
	flags := d.U8()
	r.EOF = flags&flagEOF != 0
	r.Err = Errno(d.U16())
	r.Access, r.Count, r.Verifier = d.U32(), d.U32(), d.U64()
	r.Obj.decode(d, flags&flagObj, flags&flagObjBefore)
	r.Dir.decode(d, flags&flagDir, flags&flagDirBefore)
	r.Dir2.decode(d, flags&flagDir2, flags&flagDir2Before)
	if flags&flagSpace != 0 {
		r.Space = Space{TotalBytes: d.U64(), FreeBytes: d.U64(), Files: d.U64()}
	}
	if n := int(d.U32()); n > 0 {
		if n > maxResultNames || n*minEntryBytes > d.Left() {
			return fmt.Errorf("result claims %d directory entries in %d bytes", n, d.Left())
		}
		r.Entries = make([]DirEntry, n)
		for i := range r.Entries {
			r.Entries[i].Cookie = d.U64()
			r.Entries[i].Name = d.Str16()
			r.Entries[i].Attr.decode(d)
		}
	}
	if n := int(d.U32()); n > 0 {
		r.Data = d.Bytes(n)
	}
	return d.Done("result")
}

func (c *WCC) append(b []byte) []byte {
	if !c.Known {
		return b
	}
	if c.HasBefore {
		b = wire.AppendU64(b, c.BeforeSize)
		b = wire.AppendU64(b, uint64(c.BeforeMtime))
		b = wire.AppendU64(b, uint64(c.BeforeCtime))
	}
	return c.After.append(b)
}

func (c *WCC) decode(d *wire.Decoder, known, before uint8) {
	if known == 0 {
		return
	}
	c.Known = true
	if before != 0 {
		c.HasBefore = true
		c.BeforeSize, c.BeforeMtime, c.BeforeCtime = d.U64(), d.I64(), d.I64()
	}
	c.After.decode(d)
}

func (a *Attr) append(b []byte) []byte {
	b = wire.AppendU64(b, uint64(a.File))
	b = wire.AppendU32(b, a.Gen)
	b = append(b, byte(a.Type), 0)
	b = wire.AppendU16(b, uint16(a.Mode))
	b = wire.AppendU32(b, a.Nlink)
	b = wire.AppendU32(b, a.UID)
	b = wire.AppendU32(b, a.GID)
	b = wire.AppendU64(b, a.SizeBytes)
	b = wire.AppendU64(b, a.UsedBytes)
	b = wire.AppendU32(b, a.Rdev[0])
	b = wire.AppendU32(b, a.Rdev[1])
	b = wire.AppendU64(b, uint64(a.Atime))
	b = wire.AppendU64(b, uint64(a.Mtime))
	return wire.AppendU64(b, uint64(a.Ctime))
}

func (a *Attr) decode(d *wire.Decoder) {
	a.File, a.Gen = FileID(d.U64()), d.U32()
	a.Type = FileType(d.U8())
	d.U8()
	a.Mode = uint32(d.U16())
	a.Nlink, a.UID, a.GID = d.U32(), d.U32(), d.U32()
	a.SizeBytes, a.UsedBytes = d.U64(), d.U64()
	a.Rdev = [2]uint32{d.U32(), d.U32()}
	a.Atime, a.Mtime, a.Ctime = d.I64(), d.I64(), d.I64()
}
