package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"trinas/replica/disk"
)

// image holds the contents of a disk's files, by name.
type image map[string][]byte

func save(t *testing.T, d disk.FS) image {
	names, err := d.List(".")
	must(t, err)
	img := image{}
	for _, name := range names {
		f, err := d.Open(name, disk.ReadOnly)
		if errors.Is(err, fs.ErrNotExist) {
			continue // the open log has renamed this new segment meanwhile
		}
		must(t, err)
		info, err := f.Stat()
		must(t, err)
		img[name] = make([]byte, info.SizeBytes)
		if _, err := f.ReadAt(img[name], 0); err != nil && err != io.EOF {
			t.Fatal(err)
		}
		f.Close()
	}
	return img
}

func (img image) load(t testing.TB) disk.FS {
	d := disk.NewMem(1).FS()
	for name, b := range img {
		f, err := d.Open(name, disk.Create)
		if err == nil {
			_, err = f.WriteAt(b, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
	}
	return d
}

// withoutSeals returns the log as a release without segment indexes would have written it.
func (img image) withoutSeals() image {
	without := image{}
	for name, b := range img {
		b = slices.Clone(b)
		if _, ours := segmentNumber(name); ours && len(b) >= disk.BlockBytes {
			clear(b[len(b)-sealTailBytes:])
		}
		without[name] = b
	}
	return without
}

// frame is one frame of a log, with its records.
type frame struct {
	header
	records []record
}

// frames returns the frames of a log's segments in order, without checking that they are
// consistent.
func frames(t *testing.T, img image) (all []frame) {
	for _, name := range slices.Sorted(maps.Keys(img)) {
		num, ok := segmentNumber(name)
		for b := img[name]; ok && len(b) >= disk.BlockBytes; {
			h, err := decodeHeader(b, int64(len(b)))
			if err != nil || h.segment != uint64(num) {
				break
			}
			n := frameBytes(int(h.payload))
			recs, err := decodeFrame(b[:n], h, nil)
			must(t, err)
			all = append(all, frame{h, recs})
			b = b[n:]
		}
	}
	return all
}

// longLog creates a log of several segments, with entries 1 to 40 in group 1. It also returns the
// segment and the offset of the last frame, which holds only entry 40.
func longLog(t *testing.T) (img image, tail string, lastFrame int64) {
	d := disk.NewMem(1).FS()
	l := open(t, d, Options{SegmentBytes: small})
	for i := range uint64(40) {
		if i == 39 {
			must(t, do(l, Append{Group: l.Group(2), Entries: entries(1, 1, 1, 6000)})) // so that entry 40 does not start a segment
			lastFrame, tail = l.w.tail.end, segmentName(l.w.tail.num)
		}
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(i+1, i+1, 1, 6000)}))
	}
	must(t, l.Close())
	if lastFrame+2*disk.BlockBytes > small {
		t.Fatal("the last frame starts a segment: change the sizes")
	}
	img = save(t, d)
	delete(img, indexName) // as after a crash, so that the log is replayed
	return img, tail, lastFrame
}

// holds opens the log, checks all entries of group 1, and returns the index of the last one.
func holds(t *testing.T, d disk.FS) (uint64, error) {
	l, err := Open(d, Options{SegmentBytes: small}, nil)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	last, _ := l.Group(1).LastIndex()
	got, err := l.Group(1).Entries(1, last+1, 1<<40)
	if errors.Is(err, ErrDamaged) { // in a segment that Open need not read
		return 0, err
	}
	if err != nil || uint64(len(got)) != last {
		t.Fatalf("entries to %d: %d, %v", last, len(got), err)
	}
	for i, e := range entries(1, last, 1, 6000) {
		if string(e.Data) != string(got[i].Data) {
			t.Fatalf("entry %d differs", i+1)
		}
	}
	return last, nil
}

// Goal: no corruption silently loses acknowledged data. The exception is the last frame, where
// corruption looks like a torn write. Method: one byte is changed anywhere in a log, with and
// without segment indexes.
func TestOpen_Damage(t *testing.T) {
	img, tail, lastFrame := longLog(t)
	testDamage(t, img, tail, lastFrame)
	testDamage(t, img.withoutSeals(), tail, lastFrame)
}

func testDamage(t *testing.T, img image, tail string, lastFrame int64) {
	names := slices.Sorted(maps.Keys(img))
	rng := rand.New(rand.NewPCG(1, 1))
	found, torn := 0, 0
	for i := range 800 {
		name, off := names[rng.IntN(len(names))], rng.Int64N(small)
		switch i % 3 {
		case 1:
			off = off&^(disk.BlockBytes-1) + rng.Int64N(headerBytes+2*slotBytes) // headers, if any
		case 2:
			name, off = tail, lastFrame+rng.Int64N(2*disk.BlockBytes)
		}
		bits := byte(1 + rng.IntN(255))
		img[name][off] ^= bits
		last, err := holds(t, img.load(t))
		img[name][off] ^= bits
		inLast := name == tail && off >= lastFrame
		switch {
		case err != nil && !errors.Is(err, ErrDamaged) && !errors.Is(err, ErrNewerFormat):
			t.Fatalf("%s at %d: %v", name, off, err)
		case err != nil:
			found++
			if msg := err.Error(); !strings.Contains(msg, segmentSuffix) || !strings.Contains(msg, "offset") {
				t.Fatalf("%s at %d: message without file or offset: %v", name, off, err)
			}
			if errors.Is(err, ErrDamaged) && inLast {
				t.Fatalf("%s at %d: %v, want the torn frame cut", name, off, err)
			}
		case inLast && last == 39:
			torn++
		case last != 40:
			t.Fatalf("%s at %d: only %d entries left, and no error", name, off, last)
		}
	}
	if found < 60 || torn < 60 {
		t.Fatalf("%d found, %d torn: the test does not hit the log", found, torn)
	}
}

func TestOpen_MissingSegment(t *testing.T) {
	img, tail, _ := longLog(t)
	for name := range img {
		b := img[name]
		delete(img, name)
		last, err := holds(t, img.load(t))
		if name > tail { // a spare
			if err != nil || last != 40 {
				t.Fatal(name, last, err)
			}
		} else if name < tail && !errors.Is(err, ErrDamaged) {
			t.Fatalf("without %s: %d entries, %v", name, last, err)
		}
		img[name] = b
	}
}

// Goal: a damaged last frame is not mistaken for a torn write if there is evidence that it was
// durable. The evidence is the file "index" after a clean shutdown, or the previous segment's index
// for a segment's first frame. Without evidence the frame is discarded, and that is logged.
func TestOpen_LastFrameDamaged(t *testing.T) {
	damaged := func(img image, name string, off int64, message string) {
		t.Helper()
		_, err := holds(t, img.load(t))
		want(t, err, ErrDamaged)
		for _, part := range []string{fmt.Sprintf("segment %s at offset %d: ", name, off), message} {
			if !strings.Contains(err.Error(), part) {
				t.Errorf("%q does not say %q", err, part)
			}
		}
	}
	img := indexed(t)
	all := frames(t, img)
	last := all[len(all)-1]
	tail, off := segmentName(uint32(last.segment)), int64(0)
	for _, f := range all[:len(all)-1] {
		if f.segment == last.segment {
			off += int64(frameBytes(int(f.payload)))
		}
	}
	for _, at := range []int64{0, 12, headerBytes + 1, headerBytes + slotBytes + 1} { // magic, checksum, table, data
		img[tail][off+at] ^= 1
		damaged(img, tail, off, "when the log was closed")

		crashed := maps.Clone(img)
		delete(crashed, indexName)
		var journal bytes.Buffer
		l, err := Open(crashed.load(t), Options{SegmentBytes: small}, slog.New(slog.NewTextHandler(&journal, nil)))
		must(t, err)
		if l.Group(2).HardState() != nil {
			t.Errorf("byte %d of the last frame: it is not cut", at)
		}
		must(t, l.Close())
		if !strings.Contains(journal.String(), fmt.Sprintf("segment %s at offset %d: ", tail, off)) {
			t.Errorf("byte %d of the last frame: the journal says %q", at, journal.String())
		}
		img[tail][off+at] ^= 1
	}

	gone := maps.Clone(img) // without the tail and all later segments
	for name := range gone {
		if name >= tail && name != indexName {
			delete(gone, name)
		}
	}
	damaged(gone, tail, off, "when the log was closed")
	damaged(image{indexName: img[indexName]}, tail, off, "when the log was closed")
	delete(gone, indexName)
	damaged(gone, tail, 0, "with which the segment began")
	delete(img, indexName)
	clear(img[tail])
	damaged(img, tail, 0, "with which the segment began")
}

// Goal: the loss of a frame that holds only a vote is detected. It leaves no gap in the entries, so
// only the frame numbers reveal it. In a sealed segment with an index the loss is harmless, because
// the next segment's first frame repeats the vote.
func TestOpen_LostVote(t *testing.T) {
	d := disk.NewMem(1).FS()
	l := open(t, d, Options{SegmentBytes: small})
	must(t, do(l, Append{Group: l.Group(2), Entries: entries(1, 1, 1, 10)})) // keeps the first segment
	end, term := int64(0), uint64(0)
	for ; l.w.frame == 0 || l.w.tail.num == 1; term++ {
		must(t, do(l, Append{Group: l.Group(1), HardState: hardState{term + 1, 1, 0}.proto(), Sync: true}))
		if l.w.tail.num == 1 {
			end = l.w.tail.end
		}
	}
	must(t, l.Close())
	img := save(t, d)
	delete(img, indexName)
	img[segmentName(1)][end-disk.BlockBytes] ^= 1
	_, err := holds(t, img.withoutSeals().load(t))
	want(t, err, ErrDamaged)
	l = open(t, img.load(t), Options{SegmentBytes: small})
	if h := l.Group(1).HardState(); h.GetTerm() != term || h.GetVote() != 1 || l.indexed != 1 {
		t.Errorf("%d segments not read, hard state %v, want term %d", l.indexed, h, term)
	}
}

// Goal: frames with valid checksums but impossible content are reported as damage.
func TestOpen_Nonsense(t *testing.T) {
	one := record{kind: kindEntry, group: 1, index: 1, term: 1}
	for name, recs := range map[string][]record{
		"hole":           {one, {kind: kindEntry, group: 1, index: 3, term: 1}},
		"below the base": {{kind: kindReset, group: 1, index: 5}, {kind: kindEntry, group: 1, index: 5, term: 1}},
		"other last":     {one, {kind: kindState, group: 1, last: 2}},
		"base above":     {one, {kind: kindState, group: 1, index: 2, last: 1}},
		"last is -1":     {{kind: kindState, group: 1, last: 1<<64 - 1}},
		"reset to -1":    {{kind: kindReset, group: 1, index: 1<<64 - 1}},
		"nothing there":  {{kind: kindState, group: 1, index: 3, last: 9}},
	} {
		img := image{segmentName(1): make([]byte, small)}
		encodeFrame(img[segmentName(1)][:frameBytes(payloadBytes(recs))], header{logID: 7, segment: 1, frame: 1}, recs)
		if _, err := holds(t, img.load(t)); !errors.Is(err, ErrDamaged) {
			t.Fatalf("%s: %v", name, err)
		}
	}
}

// Goal: a log in which the base decreases, as earlier releases could write it
// (TestLog_CompactDuringRoll), is not damaged. The highest base applies, also to later frames.
func TestOpen_BaseSinks(t *testing.T) {
	at := func(base, last uint64) record {
		return record{kind: kindState, group: 1, index: base, term: base + 10, hard: hardState{3, 1, last}, last: last}
	}
	recs := []record{{kind: kindReset, group: 1, index: 2, term: 12}}
	for i := uint64(3); i <= 6; i++ {
		recs = append(recs, record{kind: kindEntry, form: formHasData, group: 1, index: i, term: i + 10, data: []byte("entry")})
	}
	img := image{}
	for i, recs := range [][]record{append(recs, at(2, 6)), {at(5, 6)}, {at(3, 6)}} {
		num := uint32(i + 1)
		img[segmentName(num)] = make([]byte, small)
		encodeFrame(img[segmentName(num)][:frameBytes(payloadBytes(recs))], header{logID: 7, segment: uint64(num), frame: uint64(num)}, recs)
	}
	d := img.load(t)
	l := open(t, d, Options{SegmentBytes: small})
	g := l.Group(1)
	if term, err := g.Term(5); bounds(g) != "6-6" || term != 15 || err != nil || g.Bytes() != slotBytes+5 {
		t.Fatalf("entries %s, %d bytes, base of term %d, %v", bounds(g), g.Bytes(), term, err)
	}
	for i := range uint64(4) { // continue into the next segment
		must(t, do(l, Append{Group: g, Entries: entries(7+i, 7+i, 16, 20000)}))
	}
	must(t, l.Close())
	must(t, d.Remove(indexName))
	l = open(t, d, Options{SegmentBytes: small})
	if got := bounds(l.Group(1)); got != "6-10" {
		t.Fatalf("entries %s", got)
	}
}

// Goal: a truncated segment, as from a bad copy, is reported as damage.
func TestOpen_ShortSegment(t *testing.T) {
	img, _, _ := longLog(t)
	img[segmentName(2)] = img[segmentName(2)][:small/2]
	_, err := holds(t, img.load(t))
	want(t, err, ErrDamaged)
}

// Goal: a truncated tail that has lost acknowledged frames is not mistaken for a torn write. A tail
// that has lost only unused space opens.
func TestOpen_ShortTail(t *testing.T) {
	img, tail, lastFrame := longLog(t)
	whole := img[tail]
	for _, size := range []int64{lastFrame, lastFrame + 100, lastFrame + disk.BlockBytes} {
		img[tail] = whole[:size]
		_, err := holds(t, img.load(t))
		want(t, err, ErrDamaged)
	}
	img[tail] = whole[:lastFrame+3*disk.BlockBytes]
	if last, err := holds(t, img.load(t)); err != nil || last != 40 {
		t.Errorf("with all frames: %d entries, %v", last, err)
	}
}

// Goal: a log that has lost its only segment with frames does not pass for a new one.
func TestOpen_OnlySparesLeft(t *testing.T) {
	spare := make([]byte, small)
	for _, img := range []image{{segmentName(2): spare}, {segmentName(1): nil, segmentName(2): spare}} {
		_, err := holds(t, img.load(t))
		want(t, err, ErrDamaged)
	}
}

// Goal: a spare that was truncated to nothing does no harm, and the same fate of the tail is
// reported as damage.
func TestOpen_EmptySegment(t *testing.T) {
	img, tail, _ := longLog(t)
	num, _ := segmentNumber(tail)
	img[segmentName(num+1)] = nil
	if last, err := holds(t, img.load(t)); err != nil || last != 40 {
		t.Errorf("with an empty spare: %d entries, %v", last, err)
	}
	img[tail] = nil
	_, err := holds(t, img.load(t))
	want(t, err, ErrDamaged)
}

func TestOpen_NewerFormat(t *testing.T) {
	img, tail, _ := longLog(t)
	binary.LittleEndian.PutUint32(img[tail][8:], version+1)
	_, err := holds(t, img.load(t))
	want(t, err, ErrNewerFormat)
}

func TestOpen_SegmentOfAnotherLog(t *testing.T) {
	img, tail, _ := longLog(t)
	other, _, _ := longLog(t)
	img[tail] = other[tail]
	_, err := holds(t, img.load(t))
	want(t, err, ErrDamaged)
}

// Goal: entry data that resembles a later frame is ignored, unless it has this log's ID and the
// segment's number. A later frame that has both, after a gap, proves damage.
func TestOpen_FramesAfterTheEnd(t *testing.T) {
	img, tail, lastFrame := longLog(t)
	end := lastFrame + 2*disk.BlockBytes
	frame := img[tail][lastFrame:end]
	h, err := decodeHeader(frame, 1<<20)
	must(t, err)
	for name, change := range map[string]func(h *header){
		"other log":     func(h *header) { h.logID++ },
		"other segment": func(h *header) { h.segment++ },
		"older":         func(h *header) { h.frame -= 5 },
		"later":         func(h *header) {},
	} {
		h := h
		h.frame += 9
		change(&h)
		b := disk.AlignedBytes(disk.BlockBytes)
		encodeFrame(b, h, nil)
		copy(img[tail][end+disk.BlockBytes:], b)
		if name == "older" {
			continue
		}
		last, err := holds(t, img.load(t))
		if name == "later" {
			want(t, err, ErrDamaged)
		} else if err != nil || last != 40 {
			t.Fatal(name, last, err)
		}
	}
}

// Goal: an entry that is corrupted while the log is open fails when it is read.
func TestGroup_EntriesDamaged(t *testing.T) {
	d := disk.NewMem(1).FS()
	l := open(t, d, Options{SegmentBytes: small, CacheBytes: 1})
	must(t, do(l, Append{Group: l.Group(1), Entries: entries(1, 3, 1, 3000)}))
	must(t, do(l, Append{Group: l.Group(1)})) // the cache is trimmed after the first append is acknowledged
	f, err := d.Open(segmentName(1), disk.ReadWrite)
	must(t, err)
	_, err = f.WriteAt([]byte("bad"), disk.BlockBytes+5000) // in entry 2
	must(t, err)
	if _, err := l.Group(1).Entries(1, 2, 1); err != nil {
		t.Fatal(err)
	}
	_, err = l.Group(1).Entries(1, 4, 1<<20)
	want(t, err, ErrDamaged)
	if !strings.Contains(fmt.Sprint(err), segmentName(1)) {
		t.Fatal(err)
	}
}
