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

// A segment is sealed once the next segment's first frame is durable. Its frames never change after
// that. An index is then written at its end, in space that the writer has left free. The index
// holds the result of replaying the segment, so that Open need not read the frames after a crash.
//
// The index is not a separate file, because on a full disk that would use the space needed for a
// segment, and because it would have to be removed together with its segment. Releases without this
// index ignore everything after a sealed segment's last frame.
//
// The index ends at the segment's last byte. Little endian:
//
//	+-----------------------------------------------------------------------------------------------+
//	| for each group 5 numbers of 8 bytes: id, base, base's term, last, refs; then so many refs:      |
//	| term 8, segment 4, place 4, CRC 4, size and form 4                                              |
//	+----------+---------+---------+----------+----------+----------+----------+----------------------+
//	| magic    | version | CRC-32C | log id   | segment  | frame    | end      | bytes of the groups   |
//	+----------+---------+---------+----------+----------+----------+----------+----------------------+
//	 0          8         12        16         24         32         40         48                     56
//
// The CRC covers the groups, and the fields after the CRC. Frame is the number of the segment's
// last frame, which ends at the offset end. Base and last are the group's values after that frame.
// The refs locate the group's last entries: those in this segment that are above the base. A group
// that is not listed has been removed.
const (
	sealMagic      = "trinaSEG"
	sealVersion    = 1
	sealTailBytes  = 56
	sealGroupBytes = 40
)

// seal is an encoded index that waits to be written to the end of its segment.
type seal struct {
	segment *segment
	blocks  []byte
}

// sealBytes is the space that an index takes, in whole blocks.
func sealBytes(groups, refs int) int64 {
	n := sealTailBytes + sealGroupBytes*groups + indexRef*refs
	return int64(n+disk.BlockBytes-1) &^ (disk.BlockBytes - 1)
}

// sealSpace returns the size that the tail's index will have after one more frame with recs.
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

// sealOf encodes the index of the tail, before the next segment is started. It returns nil if the
// index does not fit. It reads refs without a lock, because it runs in the writer, and only the
// writer changes them.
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

// toSeal is like refsFrom, but omits the entries up to the durable base, which a restart does not
// need.
func (g *Group) toSeal(num uint32) []ref {
	refs := g.refsFrom(num)
	if old := g.next.saved - (g.first - 1); g.next.saved >= g.first && old > uint64(len(g.refs)-len(refs)) {
		return g.refs[old:]
	}
	return refs
}

// writeSeal writes the next pending index to the end of its segment. The caller holds l.mu, which
// is released during the I/O. A failure is harmless: an incomplete index fails its checksum, and
// the frames are then read instead.
func (l *Log) writeSeal() {
	x := l.seals[0]
	l.seals = slices.Delete(l.seals, 0, 1)
	l.mu.Unlock()
	err := x.segment.file.WriteSync(x.blocks, x.segment.size-int64(len(x.blocks)))
	l.mu.Lock()
	if err != nil && l.err == nil {
		// Log in a new goroutine, because the system journal may hang along with the disk.
		go l.logger.Warn("the index of the log could not be written: the next start takes longer",
			"event", "log-no-index", "path", l.fs.Path(segmentName(x.segment.num)), "err", err)
	}
}

// sealedGroup is a group in a sealed segment's index.
type sealedGroup struct {
	id, base, baseTerm, last uint64
	refs                     []byte
}

// skip replays a sealed segment from its index, instead of from its frames. It uses the index only
// if all of the following hold:
//
//   - The index has the right checksum, log ID and segment number.
//   - The segment's first frame directly follows the last frame replayed so far.
//   - The following segment, next, begins with the frame after the index's last frame.
//
// That rejects an index that is damaged, is left from the file's previous use, or describes more
// than the disk holds. If skip cannot use the index, it returns the reason and changes nothing.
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

// skip sets the group to its state at the end of a sealed segment.
func (g *Group) skip(x sealedGroup) {
	d := indexReader{b: x.refs}
	refs := d.refs(len(x.refs) / indexRef)
	from := x.last + 1 - uint64(len(refs)) // earlier entries are in older segments
	if from < g.first || from > g.last()+1 {
		g.first, g.refs = from, nil // those segments no longer exist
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

// readSeal reads the index at the end of a segment. It verifies the checksum, and that the index
// belongs to this log and this segment.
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

// sealedGroups decodes the groups of a segment's index.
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
