package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"

	"trinas/replica/disk"
	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/object"
)

// This file joins a table that is outdated or incomplete with the objects on the disk. The result
// is only read: it is never saved, and no entry is applied to it.

const (
	lostFoundName = "lost+found"
	// firstSalvagedID starts the IDs of the files that a salvage adds. No log entry has that index.
	firstSalvagedID FileID = 1 << 62
)

// salvagedTree builds the directory tree of a salvaged table.
type salvagedTree struct {
	table   *table
	found   disk.FS
	report  *SalvageReport
	lengths map[ObjectID]uint64 // of all objects on the disk
	// lostFound is nil until it is needed.
	lostFound *inode
	nextID    FileID
}

// adoptObjects makes t show all data on the disk. With a scan, it first builds t's files from that.
func (s *salvager) adoptObjects(t *table, scan *tableScan) error {
	b := &salvagedTree{table: t, found: s.opt.Found, report: &s.report, nextID: firstSalvagedID}
	if err := b.listObjects(); err != nil {
		return err
	}
	if scan != nil {
		if len(scan.inodes)+len(b.lengths) == 0 {
			return fmt.Errorf("there is no table and no object: %w", fs.ErrNotExist)
		}
		b.addScanned(scan)
	}
	shown := map[ObjectID]bool{}
	for in := t.first; in != nil; in = in.next {
		if in.typ != Regular {
			continue
		}
		shown[in.object()] = true
		for l := in.top; l != nil; l = l.below {
			shown[l.id] = true
		}
		b.addStoredBlocks(in)
	}
	for _, id := range slices.Sorted(maps.Keys(b.lengths)) {
		if !shown[id] && b.lengths[id] > 0 {
			// A layer lets the file have another ID than its object, whose ID may be in use.
			in := &inode{id: b.newID(), gen: 1, typ: Regular, mode: 0o600, top: &layer{id: id}}
			b.addUnnamed(id, in)
			b.addStoredBlocks(in)
		}
	}
	return nil
}

func (b *salvagedTree) listObjects() error {
	b.lengths = map[ObjectID]uint64{}
	dirs, err := b.found.List(object.TopDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, dir := range dirs {
		dir = path.Join(object.TopDir, dir)
		names, err := b.found.List(dir)
		if err != nil {
			b.report.Missing = append(b.report.Missing, b.found.Path(dir))
		}
		for _, name := range names {
			id, _ := strconv.ParseUint(name, 16, 64)
			if name = path.Join(dir, name); name != object.Path(ObjectID(id)) {
				continue // not an object
			}
			if info, err := b.found.Stat(name); err != nil {
				b.report.Missing = append(b.report.Missing, b.found.Path(name))
			} else {
				b.lengths[ObjectID(id)] = min(uint64(info.SizeBytes), MaxFileBytes)
			}
		}
	}
	return nil
}

func (b *salvagedTree) newID() FileID {
	b.nextID++
	return b.nextID
}

func newSalvagedDirectory(id, parent FileID, mode uint16) *inode {
	return &inode{id: id, gen: 1, typ: Directory, mode: mode, nlink: 2, dir: newDirectory(parent)}
}

// link gives a file a name, and adds the file to the table if that is its first name.
func (b *salvagedTree) link(dir *inode, name string, in *inode) {
	if in.typ == Directory {
		in.dir, in.nlink = newDirectory(dir.id), 1
		dir.nlink++
	}
	if in.nlink++; b.table.inodes[in.id] == nil {
		b.table.add(in)
	}
	dir.enter(name, in)
}

// addUnnamed adds a file to lost+found, and names it after the ID of a file or an object.
func (b *salvagedTree) addUnnamed(id FileID, in *inode) {
	if b.lostFound == nil {
		root := b.table.inodes[RootID]
		b.lostFound, b.report.LostFound = newSalvagedDirectory(b.newID(), RootID, 0o700), unusedName(root, lostFoundName)
		b.link(root, b.report.LostFound, b.lostFound)
	}
	b.link(b.lostFound, unusedName(b.lostFound, fmt.Sprintf("%016x", uint64(id))), in)
	b.report.Unnamed++
}

// unusedName returns name, with a number appended if the directory has that name already.
func unusedName(dir *inode, name string) string {
	unused := name
	for n := 1; dir.dir.lookup(unused) != 0; n++ {
		unused = fmt.Sprintf("%s.%d", name, n)
	}
	return unused
}

// addScanned adds the scanned files below the root, and those that it does not reach to lost+found.
func (b *salvagedTree) addScanned(scan *tableScan) {
	root := newSalvagedDirectory(RootID, RootID, 0o755)
	if in := scan.inodes[RootID]; in != nil {
		in.dir, in.nlink, root = root.dir, root.nlink, in
	}
	b.table.add(root)
	b.addBelow(scan, root)
	named := map[FileID]bool{}
	for _, entries := range scan.names {
		for _, e := range entries {
			named[e.file] = true
		}
	}
	// Files without any name come first, so that directories take their contents with them. The
	// second pass is for directories that contain each other.
	ids := slices.Sorted(maps.Keys(scan.inodes))
	for _, all := range []bool{false, true} {
		for _, id := range ids {
			if b.table.inodes[id] != nil || named[id] && !all {
				continue
			}
			if in := b.scannedFile(scan, id); in != nil {
				b.addUnnamed(id, in)
				b.addBelow(scan, in)
			}
		}
	}
}

// addBelow adds everything that the scanned names reach from a directory.
func (b *salvagedTree) addBelow(scan *tableScan, top *inode) {
	for todo := []*inode{top}; len(todo) > 0; todo = todo[1:] {
		dir := todo[0]
		for _, e := range scan.names[dir.id] {
			in := b.table.inodes[e.file]
			if in != nil && in.typ == Directory || dir.dir.lookup(e.name) != 0 {
				continue // a directory has one name, and a name has one file
			}
			if in == nil {
				in = b.scannedFile(scan, e.file)
			}
			if in == nil {
				parent, _ := b.table.path(dir)
				b.report.Missing = append(b.report.Missing, path.Join(parent, e.name))
				continue
			}
			if b.link(dir, e.name, in); in.typ == Directory {
				todo = append(todo, in)
			}
		}
	}
}

// scannedFile returns the file with an ID, or nil if its data cannot be located.
func (b *salvagedTree) scannedFile(scan *tableScan, id FileID) *inode {
	in := scan.inodes[id]
	_, hasObject := b.lengths[id]
	switch top, layered := scan.tops[id]; {
	case in == nil && hasObject:
		return &inode{id: id, gen: 1, typ: Regular, mode: 0o600}
	case layered:
		l := b.scannedLayer(scan, top, MaxLayers)
		if l == nil || l.file != nil || in.typ != Regular {
			return nil
		}
		b.table.show(in, l)
	case in != nil && in.size > 0 && !hasObject:
		return nil
	}
	return in
}

// scannedLayer returns the layer with an ID, or nil if it or one of at most depth layers below it is
// unknown. If the block maps are lost, it rebuilds them from the objects. Blocks that were discarded
// or zeroed in such a layer then show the older data below it.
func (b *salvagedTree) scannedLayer(scan *tableScan, id ObjectID, depth int) *layer {
	below, known := scan.below[id]
	if l := b.table.layers[id]; l != nil || !known || depth == 0 {
		return l
	}
	l := &layer{id: id, reach: wholeReach}
	if below != 0 {
		if l.below = b.scannedLayer(scan, below, depth-1); l.below == nil {
			return nil
		}
		l.shown = l.below.shown
	}
	b.table.addLayer(l)
	b.addStoredBlocks(&inode{top: l})
	return l
}

// addStoredBlocks adds the data in a file's top object to its block map, and grows the file to that
// object's length. If the object cannot be examined, it is reported as missing.
func (b *salvagedTree) addStoredBlocks(in *inode) {
	length := b.lengths[in.object()]
	if length == 0 {
		return
	}
	in.size = max(in.size, length)
	before := in.blocks().Blocks
	if err := b.scanObject(in, length); err != nil {
		b.report.Missing = append(b.report.Missing, b.found.Path(object.Path(in.object())))
	}
	b.table.blocks += in.blocks().Blocks - before
}

// scanObject asks the file system where an object has data, which takes two calls per run of data.
func (b *salvagedTree) scanObject(in *inode, length uint64) error {
	file, err := b.found.Open(object.Path(in.object()), disk.ReadOnly)
	if err != nil {
		return err
	}
	defer file.Close()
	for off := int64(0); uint64(off) < length; {
		start, end, err := disk.NextData(file, off)
		if err != nil || start >= end {
			return err
		}
		first, stop := uint64(start)/disk.BlockBytes, extent.BlocksOf(min(uint64(end), length))
		switch {
		case in.top == nil:
			in.ext.Set(first, stop, true, 0)
		case in.top.below == nil:
			in.top.put(first, stop, false, 0)
		default:
			addWrittenBlocks(in.top, file, first, stop)
		}
		off = end
	}
	return nil
}

// addWrittenBlocks adds those of the blocks [first, end) to a layer that are not zeros. A file system
// may allocate more than was written, and such zeros would hide the layer below. Only the blocks
// that the layer lacks are read. One that cannot be read is added, so that a copy reports it.
func addWrittenBlocks(l *layer, file disk.File, first, end uint64) {
	block := make([]byte, disk.BlockBytes)
	for _, hole := range l.ext.Holes(nil, first*disk.BlockBytes, end*disk.BlockBytes) {
		for off := hole.Offset; off < hole.End; off += disk.BlockBytes {
			if n, _ := file.ReadAt(block, int64(off)); n == 0 || !object.IsZero(block[:n]) {
				l.put(off/disk.BlockBytes, off/disk.BlockBytes+1, false, 0)
			}
		}
	}
}
