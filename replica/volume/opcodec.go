package volume

import (
	"encoding/binary"
	"fmt"
	"slices"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// The versions of an encoded Op. A node that meets a newer one stops at that entry, and reports that. Every
// new field needs a new version.
const (
	opVersion = 1
	// ExactOp has the same encoding, and sets Op.exact. The primary changes an operation to it when that
	// matters, if all replicas know it (StampTime).
	ExactOp = 2

	// LayersOp is the version of the kinds from Snapshot on, and of a Write with Fill. It sets Op.exact too.
	// The primary proposes it only once all replicas know it.
	LayersOp = 3

	// DisksOp is the version of the kinds from Attach on, of ReadMap, and of changes that are Attached. The
	// rules of LayersOp apply.
	DisksOp = 4

	// TrashOp is the version of a Remove or Rename with Trash, and of ReadSnapshot.
	TrashOp = 5

	// LocalMergeOp is the version of LocalMerge and FreezeTop.
	LocalMergeOp = 6

	// BadBlocksOp is the version of a Write with Bad.
	BadBlocksOp = 7

	// NewestOp is the newest version that this node can apply.
	NewestOp = BadBlocksOp
)

// Limits of the codec.
const (
	maxGroups = 16   // RFC 5531, appendix A
	maxName   = 4096 // bytes that the codec carries, so that Volume itself can answer ENAMETOOLONG

	opFixedBytes = 56

	// MaxHeaderBytes is the largest size of an encoded Write without its payload.
	MaxHeaderBytes = opFixedBytes + 4*maxGroups + 12
)

// Bits of the flags byte.
const (
	flagGuard = 1 << 0
	flagMode  = 1 << 1
	flagUID   = 1 << 2
	flagGID   = 1 << 3
	flagSize  = 1 << 4

	// This bit exists from version 4 on. In version 3, every Write has a Fill.
	flagAttached = 1 << 5
	flagFill     = 1 << 6

	flagBad = 1 << 7 // of version 7
)

// Offsets of the fields that are read or stamped in place.
const (
	offKind = 1
	offTime = 8
	offID   = 16

	offGroups = 52
)

// Encode appends the operation to buf, and returns the extended slice. For a Write with Room, it writes the
// header into Room before the payload instead, and returns that part of Room. It returns an error for an
// operation that exceeds the limits of this package.
//
// Little endian. Every operation begins with the same fixed part:
//
//	 0       1      2       3     4      5       6        8
//	+-------+------+-------+-----+------+-------+--------+---------------------------------+
//	|version| kind |  how  |type |flags |   0   |  node  |              time               |
//	+-------+------+-------+-----+------+-------+--------+---------------------------------+
//	 16                               24               28               32        36
//	+--------------------------------+----------------+----------------+---------+---------+
//	|            client              |      xid       |      sum       |   uid   |   gid   |
//	+--------------------------------+----------------+----------------+---------+---------+
//	 40                               48        52      53         56
//	+--------------------------------+---------+-------+----------+------------------------+
//	|             file               |   gen   |groups | 0  0  0  | groups x 4 bytes       |
//	+--------------------------------+---------+-------+----------+------------------------+
//
// then, by kind ("name": 16-bit length and bytes):
//
//	Access                         count 4
//	Read                           offset 8, count 4
//	ReadDir                        offset 8, count 4, size 4
//	Write                          offset 8, length 4, payload
//	Lookup, Remove, RmDir          name
//	Rename, Link                   file2 8, gen2 4, name, name2
//	Remove, Rename of version 5    as above, then the path for the trash, like a name
//	SetAttr, Create, MkDir,
//	Symlink, MkNod                 mode 4, uid 4, gid 4, size 8, atime how 1, mtime how 1,
//	                               atime 8, mtime 8, guard 8, verifier 8, rdev 4+4,
//	                               name, target
//	Activate                       nodes 1, 2 each
//	VerifyRange                    offset 8, count 4
//	VerifyTable                    count 4
//	VerifyNote                     length 4, payload
//	Repair                         offset 8, verifier 8, nodes 1, 2 each, length 4, payload
//	Snapshot, Rollback,
//	DeleteSnapshot                 name, files 1, each: file 8, gen 4, path
//	Clone                          file2 8, gen2 4, name, name2
//	FreeLayer                      offset 8
//	Merge                          offset 8, verifier 8, length 4, payload: bitmap 32, 4096 for each of its bits
//	LocalMerge                     the same, with a checksum of 4 for each bit
//	Write of version 3, and with
//	flag 64                        offset 8, at 8, head, tail, length 4, payload
//	Attach                         others 1, 8 each
//	Deallocate                     offset 8, count 4
//	ReadMap                        offset 8; its count stands in sum, which older versions ignore
//	ReadSnapshot                   offset 8, count 4, name
//	GetAttr, ReadLink, FreezeTop,
//	FSStat, Commit, Deactivate     nothing
//
// Flags: 1 guard, 2 mode, 4 uid, 8 gid, 16 size: which of those fields count; 32: Attached; 128: Bad.
func (op *Op) Encode(buf []byte) ([]byte, error) {
	if err := op.validate(); err != nil {
		return nil, err
	}
	if op.Kind == Write && op.Fill == nil {
		if room := op.inPlace(); room != nil {
			op.header(room[:0])
			return room, nil
		}
	}
	return op.append(buf), nil
}

// inPlace returns the part of Room that holds header and payload, or nil when Room cannot be used.
func (op *Op) inPlace() []byte {
	at := len(op.Room) - len(op.Data)
	start := at - (opFixedBytes + 4*len(op.Cred.Groups) + 12)
	if start < 0 || len(op.Data) == 0 || &op.Room[at] != &op.Data[0] {
		return nil
	}
	return op.Room[start:]
}

func (op *Op) validate() error {
	switch {
	case !op.Kind.known():
		return fmt.Errorf("operation: unknown kind %d", op.Kind)
	case op.How > Exclusive || op.Type > FIFO:
		return fmt.Errorf("operation %d: how %d or type %d is out of range", op.Kind, op.How, op.Type)
	case op.Set.AtimeHow > TimeClient || op.Set.MtimeHow > TimeClient:
		return fmt.Errorf("operation %d: time_how is out of range", op.Kind)
	case len(op.Cred.Groups) > maxGroups:
		return fmt.Errorf("operation %d: %d groups, at most %d", op.Kind, len(op.Cred.Groups), maxGroups)
	case len(op.Name) > maxName || len(op.Name2) > maxName || len(op.Target) > maxName:
		return fmt.Errorf("operation %d: a name is longer than %d bytes", op.Kind, maxName)
	case op.Trash != "" && (op.Kind != Remove && op.Kind != Rename || len(op.Trash) > maxName):
		return fmt.Errorf("operation %d: it cannot move a path of %d bytes to the trash", op.Kind, len(op.Trash))
	case len(op.Nodes) > maxFenceNodes:
		return fmt.Errorf("operation %d: %d nodes, at most %d", op.Kind, len(op.Nodes), maxFenceNodes)
	case len(op.Files) > MaxTogether:
		return fmt.Errorf("operation %d: %d files, at most %d", op.Kind, len(op.Files), MaxTogether)
	case slices.ContainsFunc(op.Files, func(f FileRef) bool { return len(f.Path) > maxName }):
		return fmt.Errorf("operation %d: a path is longer than %d bytes", op.Kind, maxName)
	case op.Fill != nil && (op.Kind != Write || max(len(op.Fill.Head), len(op.Fill.Tail)) >= disk.BlockBytes):
		return fmt.Errorf("operation %d: it has more than the rest of two blocks", op.Kind)
	case op.Attached && op.Kind != Write && op.Kind != Deallocate:
		return fmt.Errorf("operation %d: it cannot come through an attachment", op.Kind)
	case op.Bad && (op.Kind != Write || op.Fill != nil || (op.Offset|uint64(len(op.Data)))%disk.BlockBytes != 0):
		return fmt.Errorf("operation %d: only a write of whole blocks can mark them as bad", op.Kind)
	case len(op.Others) > MaxAttachments:
		return fmt.Errorf("operation %d: %d attachments, at most %d", op.Kind, len(op.Others), MaxAttachments)
	case len(op.Data) > MaxIOBytes && (op.Kind != Merge || len(op.Data) > MaxIOBytes+extent.BitmapBytes):
		return fmt.Errorf("operation %d: %d bytes of payload, at most %d", op.Kind, len(op.Data), MaxIOBytes)
	}
	return nil
}

// version returns the oldest version that has the operation.
func (op *Op) version() byte {
	switch {
	case op.Bad:
		return BadBlocksOp
	case op.Trash != "":
		return TrashOp
	case op.Attached:
		return max(kinds[op.Kind].since, DisksOp)
	case op.Fill != nil:
		return max(kinds[op.Kind].since, LayersOp)
	}
	return max(kinds[op.Kind].since, opVersion)
}

// header appends the fixed part, the groups and, for a Write, everything before the payload.
func (op *Op) header(b []byte) []byte {
	var flags uint8
	set := func(on bool, bit uint8) {
		if on {
			flags |= bit
		}
	}
	set(op.Guard != nil, flagGuard)
	set(op.Set.Mode != nil, flagMode)
	set(op.Set.UID != nil, flagUID)
	set(op.Set.GID != nil, flagGID)
	set(op.Set.Size != nil, flagSize)
	set(op.Attached, flagAttached)
	set(op.Attached && op.Fill != nil, flagFill)
	set(op.Bad, flagBad)
	b = append(b, op.version(), byte(op.Kind), byte(op.How), byte(op.Type), flags, 0)
	b = wire.AppendU16(b, op.Node)
	b = wire.AppendU64(b, uint64(op.Time))
	b = wire.AppendU64(b, op.ID.Client)
	b = wire.AppendU32(b, op.ID.XID)
	if op.Kind == ReadMap {
		b = wire.AppendU32(b, op.Count)
	} else {
		b = wire.AppendU32(b, op.ID.Sum)
	}
	b = wire.AppendU32(b, op.Cred.UID)
	b = wire.AppendU32(b, op.Cred.GID)
	b = wire.AppendU64(b, uint64(op.File))
	b = wire.AppendU32(b, op.Gen)
	b = append(b, byte(len(op.Cred.Groups)), 0, 0, 0)
	for _, g := range op.Cred.Groups {
		b = wire.AppendU32(b, g)
	}
	if op.Kind == Write {
		b = wire.AppendU64(b, op.Offset)
		if f := op.Fill; f != nil {
			b = wire.AppendStr16(wire.AppendStr16(wire.AppendU64(b, f.At), string(f.Head)), string(f.Tail))
		}
		b = wire.AppendU32(b, uint32(len(op.Data)))
	}
	return b
}

func (op *Op) append(b []byte) []byte {
	b = op.header(b)
	switch op.Kind {
	case Access:
		b = wire.AppendU32(b, op.Count)
	case Read:
		b = wire.AppendU64(b, op.Offset)
		b = wire.AppendU32(b, op.Count)
	case ReadDir:
		b = wire.AppendU64(b, op.Offset)
		b = wire.AppendU32(b, op.Count)
		b = wire.AppendU32(b, op.Size)
	case Write:
		b = append(b, op.Data...)
	case Lookup, Remove, RmDir:
		b = wire.AppendStr16(b, op.Name)
	case Rename, Link:
		b = wire.AppendU64(b, uint64(op.File2))
		b = wire.AppendU32(b, op.Gen2)
		b = wire.AppendStr16(b, op.Name)
		b = wire.AppendStr16(b, op.Name2)
	case SetAttr, Create, MkDir, Symlink, MkNod:
		b = wire.AppendU32(b, value(op.Set.Mode))
		b = wire.AppendU32(b, value(op.Set.UID))
		b = wire.AppendU32(b, value(op.Set.GID))
		b = wire.AppendU64(b, value(op.Set.Size))
		b = append(b, byte(op.Set.AtimeHow), byte(op.Set.MtimeHow))
		b = wire.AppendU64(b, uint64(op.Set.Atime))
		b = wire.AppendU64(b, uint64(op.Set.Mtime))
		b = wire.AppendU64(b, uint64(value(op.Guard)))
		b = wire.AppendU64(b, op.Verifier)
		b = wire.AppendU32(b, op.Rdev[0])
		b = wire.AppendU32(b, op.Rdev[1])
		b = wire.AppendStr16(b, op.Name)
		b = wire.AppendStr16(b, op.Target)
	case Activate:
		b = appendNodes(b, op.Nodes)
	case VerifyRange:
		b = wire.AppendU32(wire.AppendU64(b, op.Offset), op.Count)
	case VerifyTable:
		b = wire.AppendU32(b, op.Count)
	case VerifyNote:
		b = append(wire.AppendU32(b, uint32(len(op.Data))), op.Data...)
	case Repair:
		b = appendNodes(wire.AppendU64(wire.AppendU64(b, op.Offset), op.Verifier), op.Nodes)
		b = append(wire.AppendU32(b, uint32(len(op.Data))), op.Data...)
	default:
		b = op.appendLater(b)
	}
	if op.Trash != "" {
		b = wire.AppendStr16(b, op.Trash)
	}
	return b
}

// appendNodes appends a list of nodes: its length in a byte, two bytes each.
func appendNodes(b []byte, nodes []uint16) []byte {
	b = append(b, byte(len(nodes)))
	for _, n := range nodes {
		b = wire.AppendU16(b, n)
	}
	return b
}

// readNodes reads what appendNodes wrote.
func readNodes(d *wire.Decoder) (nodes []uint16) {
	for n := d.U8(); n > 0 && !d.Short; n-- {
		nodes = append(nodes, d.U16())
	}
	return nodes
}

func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

// Decode reads what Encode wrote. Data aliases b, and the memory of Cred.Groups is reused. It returns an
// error for anything that Encode does not write, including a newer version.
func (op *Op) Decode(b []byte) error {
	*op = Op{Cred: Cred{Groups: op.Cred.Groups[:0]}}
	if len(b) < opFixedBytes {
		return fmt.Errorf("operation is cut short: %d bytes", len(b))
	}
	if b[0] == 0 || b[0] > NewestOp {
		return fmt.Errorf("operation of format %d: this node knows up to %d; upgrade trinas on this node",
			b[0], NewestOp)
	}
	op.exact = b[0] >= ExactOp
	d := &wire.Decoder{Data: b, Offset: offKind}
	op.Kind, op.How, op.Type = Kind(d.U8()), How(d.U8()), FileType(d.U8())
	flags, zero := d.U8(), d.U8()
	op.Node = d.U16()
	op.Time = d.I64()
	op.ID = RequestID{Client: d.U64(), XID: d.U32(), Sum: d.U32()}
	op.Cred.UID, op.Cred.GID = d.U32(), d.U32()
	op.File, op.Gen = FileID(d.U64()), d.U32()
	groups := int(d.U8())
	spare := d.Bytes(3)
	op.Attached, op.Bad = flags&flagAttached != 0, flags&flagBad != 0
	if flags&flagFill != 0 && !op.Attached || groups > maxGroups || zero|spare[0]|spare[1]|spare[2] != 0 {
		return fmt.Errorf("operation %d: reserved bits are set or it has %d groups", op.Kind, groups)
	}
	op.Cred.Groups = slices.Grow(op.Cred.Groups, groups)
	for range groups {
		op.Cred.Groups = append(op.Cred.Groups, d.U32())
	}
	if op.Kind == Write && (b[0] == LayersOp || flags&flagFill != 0) {
		op.Fill = &Fill{}
	}
	op.decodeBody(d, flags)
	if b[0] == TrashOp && op.Kind.Mutates() {
		op.Trash = d.Str16()
	}
	if err := d.Done("operation"); err != nil {
		return err
	}
	if v := op.version(); max(v, b[0]) >= LayersOp && v != b[0] {
		return fmt.Errorf("operation %d cannot be of format %d", op.Kind, b[0])
	}
	return op.validate()
}

func (op *Op) decodeBody(d *wire.Decoder, flags uint8) {
	switch op.Kind {
	case Access:
		op.Count = d.U32()
	case Read:
		op.Offset, op.Count = d.U64(), d.U32()
	case ReadDir:
		op.Offset, op.Count, op.Size = d.U64(), d.U32(), d.U32()
	case Write:
		op.Offset = d.U64()
		if f := op.Fill; f != nil {
			f.At, f.Head, f.Tail = d.U64(), d.Bytes(int(d.U16())), d.Bytes(int(d.U16()))
		}
		op.Data = d.Bytes(int(d.U32()))
	case Lookup, Remove, RmDir:
		op.Name = d.Str16()
	case Rename, Link:
		op.File2, op.Gen2 = FileID(d.U64()), d.U32()
		op.Name, op.Name2 = d.Str16(), d.Str16()
	case SetAttr, Create, MkDir, Symlink, MkNod:
		mode, uid, gid, size := d.U32(), d.U32(), d.U32(), d.U64()
		op.Set.Mode = present(flags&flagMode, mode)
		op.Set.UID = present(flags&flagUID, uid)
		op.Set.GID = present(flags&flagGID, gid)
		op.Set.Size = present(flags&flagSize, size)
		op.Set.AtimeHow, op.Set.MtimeHow = TimeHow(d.U8()), TimeHow(d.U8())
		op.Set.Atime, op.Set.Mtime = d.I64(), d.I64()
		op.Guard = present(flags&flagGuard, d.I64())
		op.Verifier = d.U64()
		op.Rdev = [2]uint32{d.U32(), d.U32()}
		op.Name, op.Target = d.Str16(), d.Str16()
	case Activate:
		op.Nodes = readNodes(d)
	case VerifyRange:
		op.Offset, op.Count = d.U64(), d.U32()
	case VerifyTable:
		op.Count = d.U32()
	case VerifyNote:
		op.Data = d.Bytes(int(d.U32()))
	case Repair:
		op.Offset, op.Verifier = d.U64(), d.U64()
		op.Nodes = readNodes(d)
		op.Data = d.Bytes(int(d.U32()))
	default:
		op.decodeLater(d)
	}
}

func present[T any](flag uint8, v T) *T {
	if flag == 0 {
		return nil
	}
	return &v
}

// StampTime sets Time in an encoded operation, in place. The primary calls it when it proposes. With exact,
// the files' mtime and atime get that time even if ctime has to be later (Volume.Newest). A node that does
// not know ExactOp takes its replica out of service at such an entry.
func StampTime(encoded []byte, ns int64, exact bool) {
	if len(encoded) >= opFixedBytes {
		switch {
		case encoded[0] >= LayersOp: // exact anyway
		case exact:
			encoded[0] = ExactOp
		default:
			encoded[0] = opVersion
		}
		binary.LittleEndian.PutUint64(encoded[offTime:], uint64(ns))
	}
}

// PeekKind returns the kind of an encoded operation, or 0 if the bytes are no operation.
func PeekKind(encoded []byte) Kind {
	if len(encoded) < opFixedBytes {
		return 0
	}
	return Kind(encoded[offKind])
}

// PeekID returns the request ID of an encoded operation, or the zero ID if it has none.
func PeekID(encoded []byte) (id RequestID) {
	if len(encoded) >= opFixedBytes {
		id.Client = binary.LittleEndian.Uint64(encoded[offID:])
		id.XID = binary.LittleEndian.Uint32(encoded[offID+8:])
		id.Sum = binary.LittleEndian.Uint32(encoded[offID+12:])
	}
	return id
}
