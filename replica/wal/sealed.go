package wal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sort"

	"trinas/replica/disk"
)

// A segment is sealed once the next one's first frame is durable: it never changes any more. At its end, in space that
// the writer leaves, it then gets an index: what a replay of it would find, so that an Open after a crash need not read
// it. (A file of its own would take the space of a segment on a full disk, and would have to go when its segment does.)
// Versions that know nothing of it look at nothing after a sealed segment's last frame. Little endian, up to the
// segment's last byte:
//
//	+-----------------------------------------------------------------------------------------------+
//	| for each group 5 numbers of 8 bytes: id, base, base's term, last, refs; then so many refs:      |
//	| term 8, segment 4, place 4, CRC 4, size and form 4                                              |
//	+----------+---------+---------+----------+----------+----------+----------+----------------------+
//	| magic    | version | CRC-32C | log id   | segment  | frame    | end      | bytes of the groups   |
//	+----------+---------+---------+----------+----------+----------+----------+----------------------+
//	 0          8         12        16         24         32         40         48                     56
//
// The CRC covers all the rest. Frame is the number of the segment's last frame, which ends at end; base and last are
// the group's there, and refs lead to its last entries, those above the base that stand in this segment. A group
// that is not there has been removed.
const (
	sealMagic      = "trinaSEG"
	sealVersion    = 1
	sealTailBytes  = 56
	sealGroupBytes = 40
)

// seal is an index on its way to the end of its segment.
type seal struct {
	segment *segment
	blocks  []byte
}

// sealBytes is the space that an index takes, in whole blocks.
func sealBytes(groups, refs int) int64 {
	n := sealTailBytes + sealGroupBytes*groups + indexRef*refs
	return int64(n+disk.BlockBytes-1) &^ (disk.BlockBytes - 1)
}

// sealSpace is what the tail's index will take, after one more frame with recs.
func (l *Log) sealSpace(recs []record) int64 {
	refs := l.w.entries
	for i := range recs {
		if recs[i].kind == kindEntry || recs[i].kind == kindIndirect {
			refs++
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return sealBytes(len(l.groups), refs)
}

// sealOf makes the tail's index, before the next segment is begun; nil when there is no space for it. Only the writer
// changes refs, and so needs no lock to read them.
func (l *Log) sealOf(s *segment, groups []*Group) *seal {
	refs := 0
	for _, g := range groups {
		refs += len(g.toSeal(s.num))
	}
	size := sealBytes(len(groups), refs)
	if size > s.size-s.end {
		return nil
	}
	blocks := disk.AlignedBytes(int(size))
	n := sealGroupBytes*len(groups) + indexRef*refs
	tail := blocks[len(blocks)-sealTailBytes:]
	b := blocks[len(blocks)-sealTailBytes-n:][:0]
	for _, g := range groups {
		refs := g.toSeal(s.num)
		b = appendWords(b, g.id, g.next.saved, g.next.savedTerm, g.last(), uint64(len(refs)))
		b = appendRefs(b, refs)
	}
	le := binary.LittleEndian
	copy(tail, sealMagic)
	le.PutUint32(tail[8:], sealVersion)
	appendWords(tail[:16], l.id, uint64(s.num), l.w.frame, uint64(s.end), uint64(n))
	le.PutUint32(tail[12:], sealSum(b, tail))
	return &seal{s, blocks}
}

func sealSum(groups, tail []byte) uint32 {
	return crc32.Update(crc32.Checksum(groups, castagnoli), castagnoli, tail[16:])
}

// refsFrom returns the group's refs to entries in a segment and later ones.
func (g *Group) refsFrom(num uint32) []ref {
	return g.refs[sort.Search(len(g.refs), func(i int) bool { return g.refs[i].segment >= num }):]
}

// toSeal returns the group's refs to entries in a segment and later ones that a restart needs.
func (g *Group) toSeal(num uint32) []ref {
	refs := g.refsFrom(num)
	if old := g.next.saved - (g.first - 1); g.next.saved >= g.first && old > uint64(len(g.refs)-len(refs)) {
		return g.refs[old:]
	}
	return refs
}

// writeSeal puts the next index that waits to the end of its segment; l.mu is held before and after. Nothing of the
// log depends on it: what a failure leaves has a wrong checksum.
func (l *Log) writeSeal() {
	x := l.seals[0]
	l.seals = slices.Delete(l.seals, 0, 1)
	l.mu.Unlock()
	err := x.segment.file.WriteSync(x.blocks, x.segment.size-int64(len(x.blocks)))
	l.mu.Lock()
	if err != nil && l.err == nil {
		go l.logger.Warn("the index of the log could not be written: the next start takes longer", // the journal may hang as a disk does
			"event", "log-no-index", "path", l.fs.Path(segmentName(x.segment.num)), "err", err)
	}
}

// sealedGroup is a group in a sealed segment's index.
type sealedGroup struct {
	id, base, baseTerm, last uint64
	refs                     []byte
}

// skip does by its index what segment does by its frames, when its checksum, log id and segment number are right, the
// segment's first frame comes after the last one that was found, and next begins with the frame after its last one. So an
// index that is damaged, of a former life of the file, or says more than the disk has is not used. An error says why not,
// and changes nothing.
func (r *replay) skip(s, next *segment) error {
	l := r.log
	frame, end, content, err := r.readSeal(s)
	if err != nil {
		return err
	}
	first, err := r.firstFrame(s)
	if err != nil {
		return err
	}
	follows, err := r.firstFrame(next)
	if err != nil {
		return err
	}
	if r.last.frame != 0 && first != r.last.frame+1 || frame < first || follows != frame+1 {
		return fmt.Errorf("index of frames %d to %d, after frame %d and before frame %d", first, frame, r.last.frame, follows)
	}
	groups, err := sealedGroups(content)
	if err != nil {
		return err
	}
	known := l.groups
	l.groups = make(map[uint64]*Group, len(groups))
	for _, x := range groups {
		g := known[x.id]
		if g == nil {
			g = newGroup(l, x.id)
		}
		g.skip(x)
		l.groups[x.id] = g
	}
	l.indexed++
	r.last.frame, r.last.off, r.last.n = frame, end, 0
	r.finishSegment(s, end)
	return nil
}

// skip makes the group what it was at the end of a sealed segment.
func (g *Group) skip(x sealedGroup) {
	d := indexReader{b: x.refs}
	refs := d.refs(len(x.refs) / indexRef)
	from := x.last + 1 - uint64(len(refs)) // entries before stand in older segments
	if from < g.first || from > g.last()+1 {
		g.first, g.refs = from, nil // in none that is still there
	}
	g.refs = append(g.refs[:from-g.first], refs...)
	g.base, g.baseTerm = x.base, x.baseTerm
	g.settle(g.hard, x.base)
}

// firstFrame returns the number of a segment's first frame.
func (r *replay) firstFrame(s *segment) (uint64, error) {
	h, b, bad, err := r.log.readFrame(s, 0, r.buf)
	r.buf = b[:cap(b)]
	if err == nil && bad == nil {
		_, bad = decodeFrame(b, h, nil)
	}
	return h.frame, errors.Join(err, bad)
}

// readSeal reads the index at the end of a segment, and whose it is.
func (r *replay) readSeal(s *segment) (frame uint64, end int64, content []byte, err error) {
	tail := make([]byte, sealTailBytes)
	if err := readFull(s.file, tail, s.size-sealTailBytes); err != nil {
		return 0, 0, nil, err
	}
	le := binary.LittleEndian
	if string(tail[:8]) != sealMagic || le.Uint32(tail[8:]) != sealVersion {
		return 0, 0, nil, errors.New("it has none, or one of another format")
	}
	d := indexReader{b: tail[16:]}
	id, num, frame, end, n := d.word(), d.word(), d.word(), int64(d.word()), d.word()
	switch {
	case id != r.log.id || num != uint64(s.num):
		return 0, 0, nil, fmt.Errorf("its index is that of segment %d of log %x", num, id)
	case end <= 0 || end > s.size-sealTailBytes || n > uint64(s.size-sealTailBytes-end):
		return 0, 0, nil, fmt.Errorf("its index of %d bytes does not fit after %d", n, end)
	}
	content = make([]byte, n)
	if err := readFull(s.file, content, s.size-sealTailBytes-int64(n)); err != nil {
		return 0, 0, nil, err
	}
	if sealSum(content, tail) != le.Uint32(tail[12:]) {
		return 0, 0, nil, errors.New("the checksum of its index does not match")
	}
	return frame, end, content, nil
}

// sealedGroups takes an index apart.
func sealedGroups(content []byte) (groups []sealedGroup, err error) {
	for d := (indexReader{b: content}); len(d.b) > 0; {
		x := sealedGroup{id: d.word(), base: d.word(), baseTerm: d.word(), last: d.word()}
		n := d.word()
		if d.short || x.last+1 == 0 || x.base > x.last || n > x.last-x.base || n > uint64(len(d.b)/indexRef) {
			return nil, fmt.Errorf("its index has %d entries of group %d, which has %d to %d", n, x.id, x.base+1, x.last)
		}
		x.refs = d.take(int(n) * indexRef)
		groups = append(groups, x)
	}
	return groups, nil
}
