package volume

import (
	"sync"

	"trinas/replica/volume/internal/extent"
	"trinas/replica/volume/internal/wire"
)

// FrozenTable is a volume's table as of one log index. It never changes, and may be read while
// entries are applied. Freezing takes time in proportion to the number of files, snapshots and
// cached replies, but not to the amount of data: large block maps are shared with the live table,
// and copied on write.
type FrozenTable struct {
	index   uint64
	version uint32 // the oldest format of checkpoints that can hold it as a whole
	// metadata is the encoding of appendImage, but without the block maps that are in maps.
	metadata []byte
	maps     []frozenMap
	missing  []frozenMap // the extents that a resync has yet to fetch; not part of the encoding

	sizes      sync.Once
	mapBytes   []int64 // the encoded size of each of maps
	totalBytes int64
}

// frozenMap is one block map of a FrozenTable.
type frozenMap struct {
	key mapKey
	at  int // its position in metadata
	x   extent.Map
}

// mapKey identifies a block map. A snapshot or a merge hands maps from a file to a layer and back,
// but the key stays the same.
type mapKey struct {
	id   ObjectID
	kind mapKind
}

type mapKind uint8

const (
	dataMap    mapKind = iota // the allocated blocks of an object
	zerosMap                  // layer.zeros
	missingMap                // missingObject.extents
)

// inlineExtents is the size up to which a block map is encoded at once instead of being frozen. That
// keeps small files from needing a frozenMap each.
const inlineExtents = 4

// appendMap appends a block map to an encoding. If f is not nil and the map is large, it freezes the
// map into f instead.
func (f *FrozenTable) appendMap(b []byte, key mapKey, x *extent.Map) []byte {
	if f == nil || len(x.Leaves) <= 1 && x.Count() <= inlineExtents {
		return x.Append(b)
	}
	f.maps = append(f.maps, frozenMap{key, len(b), x.Freeze()})
	return b
}

// FreezeTable returns the table as of the last applied entry.
func (v *Volume) FreezeTable() (*FrozenTable, error) {
	buf := v.metadataBuffer()
	v.applyMu.Lock()
	defer v.applyMu.Unlock()
	if err := v.broken(); err != nil {
		return nil, err
	}
	return v.freeze(buf), nil
}

// freeze is FreezeTable with applyMu held. buf is memory for the metadata.
func (v *Volume) freeze(buf []byte) *FrozenTable {
	f := &FrozenTable{index: v.applied, version: v.table.imageVersion(), missing: v.missing.freeze()}
	f.maps = make([]frozenMap, 0, len(v.table.order))
	f.metadata = v.appendImage(buf, f)
	v.metadataBytes.Store(int64(len(f.metadata)))
	return f
}

// metadataBuffer returns an empty buffer for freeze, whose pages the kernel has already mapped.
// Apply would otherwise wait ten times as long for page faults as for the encoding.
func (v *Volume) metadataBuffer() []byte {
	last := int(v.metadataBytes.Load())
	b := make([]byte, last+last/8+4096)
	for i := 0; i < len(b); i += 4096 {
		b[i] = 0
	}
	return b[:0]
}

// Index returns the index of the last entry that the table reflects.
func (f *FrozenTable) Index() uint64 { return f.index }

// EncodedBytes returns the length of the table's encoding. The first call reads all block maps.
func (f *FrozenTable) EncodedBytes() int64 {
	f.sizes.Do(func() {
		f.totalBytes = int64(len(f.metadata))
		for i := range f.maps {
			n := int64(4)
			for j := range f.maps[i].x.Leaves {
				n += f.maps[i].x.Leaves[j].EncodedBytes()
			}
			f.mapBytes, f.totalBytes = append(f.mapBytes, n), f.totalBytes+n
		}
	})
	return f.totalBytes
}

// isLargerThan reports whether EncodedBytes exceeds limit. It is quick for a large table.
func (f *FrozenTable) isLargerThan(limit int64) bool {
	least := int64(len(f.metadata))
	for i := range f.maps {
		least += int64(len(f.maps[i].x.Leaves)) * extent.EncodedExtentBytes
	}
	return least > limit || f.EncodedBytes() > limit
}

// AppendRange appends up to n bytes of the table's encoding from offset off on. The encoding is that
// of appendImage, which all releases can read.
func (f *FrozenTable) AppendRange(b []byte, off, n int64) []byte {
	pos, end := int64(0), min(off+n, f.EncodedBytes())
	emit := func(p []byte) {
		if from, to := max(off, pos), min(end, pos+int64(len(p))); from < to {
			b = append(b, p[from-pos:to-pos]...)
		}
		pos += int64(len(p))
	}
	var scratch []byte
	done := 0 // of metadata
	for i := 0; i < len(f.maps) && pos < end; i++ {
		m := &f.maps[i]
		emit(f.metadata[done:m.at])
		if done = m.at; pos+f.mapBytes[i] <= off {
			pos += f.mapBytes[i]
			continue
		}
		emit(wire.AppendU32(scratch[:0], uint32(m.x.Count())))
		for j := 0; j < len(m.x.Leaves) && pos < end; j++ {
			if size := m.x.Leaves[j].EncodedBytes(); pos+size <= off {
				pos += size
				continue
			}
			scratch = m.x.Leaves[j].Append(scratch[:0])
			emit(scratch)
		}
	}
	emit(f.metadata[done:])
	return b
}

// encode returns the whole encoding.
func (f *FrozenTable) encode() []byte {
	return f.AppendRange(make([]byte, 0, f.EncodedBytes()), 0, f.EncodedBytes())
}

// mapsByKey returns all block maps, including those of missing extents.
func (f *FrozenTable) mapsByKey() map[mapKey]*extent.Map {
	byKey := make(map[mapKey]*extent.Map, len(f.maps)+len(f.missing))
	for _, maps := range [][]frozenMap{f.maps, f.missing} {
		for i := range maps {
			byKey[maps[i].key] = &maps[i].x
		}
	}
	return byKey
}

// FileMemoryBytes is the approximate memory that a file or a layer takes without its large block
// maps. It includes the name, and the copy that the last checkpoint keeps.
const FileMemoryBytes = 600

// mapMemoryBytes returns the memory that the large block maps take.
func (f *FrozenTable) mapMemoryBytes() (n int64) {
	for i := range f.maps {
		n += f.maps[i].x.MemoryBytes()
	}
	return n
}

// TableMemory estimates the memory that the volume's table takes, in bytes. Block maps are counted
// as of the last checkpoint.
func (v *Volume) TableMemory() int64 {
	v.mu.RLock()
	defer v.mu.RUnlock()
	return int64(len(v.table.inodes)+len(v.table.order))*FileMemoryBytes + v.mapMemoryBytes.Load()
}
