package volume

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// This file decodes a table whose checksums are wrong. It looks for an inode or a name at every
// offset, so it finds its way again after damage of any length. Nothing that it finds is verified.

// tableScan is what could be decoded of a damaged table.
type tableScan struct {
	name   string             // of the volume; "" if it is lost
	inodes map[FileID]*inode  // without names, block maps and layers
	names  map[FileID][]entry // by directory
	tops   map[FileID]ObjectID
	layers table // has only layers and snapshots, and only if all of them could be decoded
	// below is used otherwise. It has the layer below each layer that was found; 0 for none.
	below map[ObjectID]ObjectID
}

// scanDamaged scans the checkpoint and the first record of each table file, and returns the scan
// with the most files.
func (s *salvager) scanDamaged(files []tableFile) *tableScan {
	best := scanTable(s.opt.ID, nil, nil)
	s.report.Source = "the objects alone"
	consider := func(name string, scan *tableScan) {
		if len(scan.inodes) > len(best.inodes) {
			best, s.report.Source = scan, "the decodable parts of "+name
		}
	}
	consider(checkpointFile, scanTable(s.opt.ID, uncheckedImage(readDamaged(s.fs, checkpointFile)), nil))
	for _, t := range files {
		metadata, maps := splitFirstRecord(uncheckedFirstRecord(readDamaged(s.fs, t.name())))
		consider(t.name(), scanTable(s.opt.ID, metadata, maps))
	}
	return best
}

// readDamaged returns a file's content, with zeros for the blocks that cannot be read.
func readDamaged(fsys disk.FS, name string) []byte {
	file, err := fsys.Open(name, disk.ReadOnly)
	if err != nil {
		return nil
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil
	}
	b := make([]byte, info.SizeBytes)
	for off := 0; off < len(b); off += disk.BlockBytes {
		_, _ = file.ReadAt(b[off:min(len(b), off+disk.BlockBytes)], int64(off))
	}
	return b
}

// uncheckedImage is joinChunks without any check. It uses b's memory.
func uncheckedImage(b []byte) []byte {
	image := b[:0]
	for chunk := range slices.Chunk(b[min(len(b), headBytes):], chunkBytes+4) {
		image = append(image, chunk[:min(len(chunk), chunkBytes)]...)
	}
	return image
}

// uncheckedFirstRecord joins the frames of a table file's first record. It uses b's memory. A frame
// with an impossible length is taken for a full one.
func uncheckedFirstRecord(b []byte) []byte {
	record, crc := b[:0], uint32(0)
	for len(b) >= 8 {
		n := binary.LittleEndian.Uint32(b)
		if n == 0 && wire.CRC(crc, b[:4]) == binary.LittleEndian.Uint32(b[4:]) {
			break
		}
		if n == 0 || n > frameBytes {
			n = frameBytes
		}
		end := min(4+int(n), len(b)-4)
		crc = binary.LittleEndian.Uint32(b[end:])
		record, b = append(record, b[4:end]...), b[end+4:]
	}
	return record
}

// splitFirstRecord returns the metadata of a first record, whose patch is a single literal, and the
// block maps that can be decoded. If the lengths are damaged, all of the record counts as metadata.
func splitFirstRecord(record []byte) (metadata []byte, maps map[mapKey]*extent.Map) {
	d := &tableDecoder{Data: record}
	length, patchBytes := d.Uvarint(), d.Uvarint()
	patchStart := d.Offset
	if d.Uvarint() != length || d.Short || length == 0 || length > patchBytes {
		return record, nil
	}
	metadata = record[d.Offset:][:min(length, uint64(d.Left()))]
	d.Offset = patchStart
	d.Bytes(int(patchBytes))
	d.Uvarint() // the checksums of small objects follow
	d.Bytes(int(d.Uvarint()))
	maps = map[mapKey]*extent.Map{}
	d.decodeMapChanges(maps)
	return metadata, maps
}

// scanTable scans an image (tablecodec.go). maps has the block maps that were left out of it.
func scanTable(id ID, image []byte, maps map[mapKey]*extent.Map) *tableScan {
	s := &tableScan{inodes: map[FileID]*inode{}, names: map[FileID][]entry{}, tops: map[FileID]ObjectID{}, layers: newTable()}
	if d := (wire.Decoder{Data: image}); ID(d.U64()) == id {
		if name := d.Str16(); goodName(name) {
			s.name = name
		}
	}
	// The root is the first inode, so names before any intact inode are probably its own.
	dir := scannedDirectory{id: RootID, lastCookie: 1 << 24, namesLeft: 1 << 24}
	endOfInodes := 0
	for off := 0; off < len(image); {
		if n := s.scanName(image[off:], &dir); n > 0 {
			off += n
		} else if n := s.scanInode(image[off:], &dir); n > 0 {
			off += n
			endOfInodes = off
		} else {
			off++
		}
	}
	s.scanLayers(image[endOfInodes:], maps)
	return s
}

// scannedDirectory is the directory whose names a scan expects next.
type scannedDirectory struct {
	id         FileID
	lastCookie uint64
	namesLeft  uint32
}

// maxScannedID is the largest ID of a file, which is the index of a log entry.
const maxScannedID = 1<<48 - 1

// scanName notes the name that b starts with, and returns its length in b; 0 if there is none.
func (s *tableScan) scanName(b []byte, dir *scannedDirectory) int {
	if dir.namesLeft == 0 {
		return 0
	}
	d := wire.Decoder{Data: b}
	e := entry{cookie: d.U64(), file: FileID(d.U64())}
	name := d.Bytes(int(d.U16()))
	if e.cookie <= cookieDotDot || e.cookie > dir.lastCookie || e.file <= RootID || e.file > maxScannedID || len(name) > NameBytes {
		return 0
	}
	if e.name = string(name); !goodName(e.name) {
		return 0
	}
	s.names[dir.id] = append(s.names[dir.id], e)
	dir.namesLeft--
	return d.Offset
}

// scanInode notes the inode that b starts with, and returns its length in b without names and block
// maps; 0 if there is none.
func (s *tableScan) scanInode(b []byte, dir *scannedDirectory) int {
	d := wire.Decoder{Data: b}
	id, gen, typ, flags, mode, nlink := FileID(d.U64()), d.U32(), FileType(d.U8()), d.U8(), d.U16(), d.U32()
	if id == 0 || id > maxScannedID || gen == 0 || typ < Regular || typ > FIFO || flags >= 2*inodeAttached ||
		mode&^modeAll != 0 || nlink == 0 || id == RootID && typ != Directory {
		return 0
	}
	in := &inode{id: id, gen: gen, typ: typ, mode: mode, uid: d.U32(), gid: d.U32(), rdev: [2]uint32{d.U32(), d.U32()},
		atime: d.I64(), mtime: d.I64(), ctime: d.I64()}
	verifier := d.U64()
	if typ != Block && typ != Char && in.rdev != [2]uint32{} || flags&inodeExclusive == 0 && verifier != 0 ||
		in.ctime <= 0 && id != RootID {
		return 0
	}
	next, top := scannedDirectory{}, ObjectID(0)
	switch typ {
	case Regular:
		if in.size = d.U64(); in.size > MaxFileBytes {
			in.size = 0 // the object's length takes its place
		}
		if flags&inodeLayered != 0 {
			top = ObjectID(d.U64())
		}
	case Directory:
		d.U64() // its parent follows from the names
		next = scannedDirectory{id: id, lastCookie: d.U64(), namesLeft: d.U32()}
		if next.lastCookie == 0 { // zeros begin within this inode
			next.lastCookie, next.namesLeft = 1<<24, 1<<24
		}
	case SymLink:
		if in.target = new(d.Str16()); *in.target == "" || strings.Contains(*in.target, "\x00") {
			return 0
		}
	}
	if d.Short || s.inodes[id] != nil {
		return 0
	}
	if s.inodes[id], *dir = in, next; top != 0 {
		s.tops[id] = top
	}
	return d.Offset
}

// scanLayers looks for the section with the layers, which follows a mark, in what follows the inodes.
func (s *tableScan) scanLayers(b []byte, maps map[mapKey]*extent.Map) {
	for off := 1; off < len(b) && len(s.tops) > 0; off++ {
		if b[off-1] != imageMark {
			continue
		}
		t := newTable()
		d := &tableDecoder{Data: b[off:], maps: maps}
		if d.decodeLayers(&t); d.ok() && len(t.layers) > 0 {
			s.layers = t
			return
		}
	}
	s.scanLayerOrder(b)
}

// scanLayerOrder finds out which layer lies over which, without their block maps. It recognizes a
// layer by its reach, and so misses those of files that were truncated.
func (s *tableScan) scanLayerOrder(b []byte) {
	s.below = map[ObjectID]ObjectID{}
	for before := range bytes.SplitSeq(b, wire.AppendU64(nil, wholeReach)) {
		if len(before) >= 16 {
			d := wire.Decoder{Data: before[len(before)-16:]}
			id, below := ObjectID(d.U64()), ObjectID(d.U64())
			s.below[id] = below
		}
	}
}
