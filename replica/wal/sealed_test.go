package wal

import (
	"encoding/binary"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"trinas/replica/disk"
)

// lastSealed returns the newest segment of longLog that is sealed.
func lastSealed(t *testing.T, img image, tail string) string {
	num, _ := segmentNumber(tail)
	name := segmentName(num - 1)
	if b := img[name]; string(b[len(b)-sealTailBytes:][:8]) != sealMagic {
		t.Fatalf("segment %s has no index", name)
	}
	return name
}

// unread opens and checks the log, and returns the number of segments that were loaded from their
// indexes.
func unread(t *testing.T, img image) int {
	t.Helper()
	d := img.load(t)
	n := sameUnread(t, d, Options{SegmentBytes: small})
	if last, err := holds(t, d); err != nil || last != 40 {
		t.Fatalf("%d entries, %v", last, err)
	}
	return n
}

// Goal: after a crash no segment but the last is read, and the search for later frames reads the spare.
func TestOpen_Sealed(t *testing.T) {
	img, tail, _ := longLog(t)
	num, _ := segmentNumber(tail)
	if n := unread(t, img); n != int(num)-1 {
		t.Errorf("%d segments not read, want %d", n, num-1)
	}
	mem := disk.NewMem(1)
	for name, b := range img {
		f, err := mem.FS().Open(name, disk.Create)
		must(t, err)
		_, err = f.WriteAt(b, 0)
		must(t, errors.Join(err, f.Close()))
	}
	read := map[string]int64{}
	mem.OnOp(func(op, name string, off, n int64) error {
		if op == "read" {
			read[name] += n
		}
		return nil
	})
	must(t, open(t, mem.FS(), Options{SegmentBytes: small}).Close())
	for name, n := range read {
		if name < tail && n > small/2 {
			t.Errorf("Open read %d bytes of %s, which is sealed", n, name)
		}
	}
	if read[tail] < small/2 {
		t.Errorf("the test saw %d bytes read of %s", read[tail], tail)
	}
}

// Goal: a segment's index is ignored, and its frames are read, if the index is damaged, belongs to
// another log or segment, or does not end where the next segment continues.
func TestOpen_SealedDamaged(t *testing.T) {
	img, tail, _ := longLog(t)
	name := lastSealed(t, img, tail)
	good := img[name]
	most := unread(t, img)
	le := binary.LittleEndian
	n := int(le.Uint64(good[small-8:]))
	rng := rand.New(rand.NewPCG(1, 1))
	damaged := maps.Clone(img)
	for range 100 {
		b := slices.Clone(good)
		b[small-1-rng.IntN(sealTailBytes+n)] ^= byte(1 + rng.IntN(255))
		damaged[name] = b
		if got := unread(t, damaged); got != most-1 {
			t.Fatalf("%d segments not read, want %d", got, most-1)
		}
	}
	add := func(at int, n uint64) func(tail []byte) {
		return func(tail []byte) { le.PutUint64(tail[at:], le.Uint64(tail[at:])+n) }
	}
	for what, change := range map[string]func(tail []byte){
		"newer format":             func(tail []byte) { tail[8]++ },
		"other log":                add(16, 1),
		"segment of a former life": add(24, ^uint64(0)),
		"ahead of the disk":        add(32, 1),
		"behind":                   add(32, ^uint64(0)),
		"end after the segment":    add(40, small),
		"end at -1":                add(40, -le.Uint64(good[small-16:])-1),
		"longer":                   add(48, small),
		"shorter":                  add(48, ^uint64(0)),
		"none":                     func(tail []byte) { clear(tail) },
	} {
		b := slices.Clone(good)
		end := b[small-sealTailBytes:]
		change(end)
		if n := int(le.Uint64(end[48:])); n < small/2 {
			le.PutUint32(end[12:], sealSum(b[small-sealTailBytes-n:small-sealTailBytes], end))
		}
		damaged[name] = b
		if got := unread(t, damaged); got != most-1 {
			t.Errorf("%s: %d segments not read, want %d", what, got, most-1)
		}
	}
}

// Goal: a segment's index gives the same state as its frames, after entries were truncated or
// compacted, and after a group was reset forwards or backwards, removed, or recreated. Method: each
// change happens in the second of three segments.
func TestOpen_SealedHistory(t *testing.T) {
	for what, change := range map[string]func(l *Log, g *Group){
		"nothing":         func(*Log, *Group) {},
		"cut":             func(l *Log, g *Group) { must(t, do(l, Append{Group: g, Entries: entries(4, 5, 2, 100)})) },
		"compacted":       func(l *Log, g *Group) { g.Compact(5) },
		"all compacted":   func(l *Log, g *Group) { g.Compact(9) },
		"cut at the base": func(l *Log, g *Group) { g.Compact(5); must(t, do(l, Append{Group: g, Entries: entries(6, 6, 2, 100)})) },
		"reset forwards":  func(l *Log, g *Group) { g.Reset(20, 3, nil) },
		"reset and more": func(l *Log, g *Group) {
			g.Reset(20, 3, nil)
			must(t, do(l, Append{Group: g, Entries: entries(21, 23, 3, 100)}))
		},
		"reset backwards": func(l *Log, g *Group) { g.Compact(5); g.Reset(2, 1, nil) },
		"reset backwards and more": func(l *Log, g *Group) {
			g.Compact(5)
			g.Reset(2, 1, nil)
			must(t, do(l, Append{Group: g, Entries: entries(3, 9, 3, 100)}))
		},
		"removed": func(l *Log, g *Group) { g.Remove(nil) },
		"made again": func(l *Log, g *Group) {
			gone := make(chan error, 1)
			g.Remove(func(err error) { gone <- err })
			must(t, <-gone)
			must(t, do(l, Append{Group: l.Group(1), Entries: entries(1, 7, 3, 100)}))
		},
	} {
		d := disk.NewMem(1).FS()
		l := open(t, d, Options{SegmentBytes: small})
		filler, filled := l.Group(2), uint64(0)
		fill := func() { // to the next segment
			for from := l.tail; l.tail == from || l.w.frame == 0; {
				filled++
				must(t, do(l, Append{Group: filler, Entries: entries(filled, filled, 1, 10000)}))
			}
		}
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(1, 9, 1, 100), HardState: hardState{1, 1, 5}.proto(), Sync: true}))
		fill()
		change(l, l.Group(1))
		fill()
		must(t, l.Close())
		must(t, d.Remove(indexName))
		if n := sameUnread(t, d, Options{SegmentBytes: small}); n != 2 {
			t.Errorf("%s: %d segments not read, want 2", what, n)
		}
	}
}

// Goal: failing to write a segment's index does not fail the log. The segment's frames are then
// read instead.
func TestLog_SealFails(t *testing.T) { synctest.Test(t, testSealFails) }

func testSealFails(t *testing.T) {
	for _, fault := range []error{syscall.ENOSPC, syscall.EIO} {
		for _, failing := range []string{"writesync", "sync"} {
			mem := disk.NewMem(1)
			l := open(t, mem.FS(), Options{SegmentBytes: small})
			failed := 0
			mem.OnOp(func(op, name string, off, n int64) error {
				if op == failing && off+n == small {
					failed++
					return fault
				}
				return nil
			})
			for i := range uint64(20) {
				must(t, do(l, Append{Group: l.Group(1), Entries: entries(i+1, i+1, 1, 10000)}))
				synctest.Wait()
			}
			mem.OnOp(nil)
			mem.Crash()
			_ = l.Close()
			n := sameUnread(t, mem.FS(), Options{SegmentBytes: small})
			if failed < 3 || failing == "writesync" && n > 0 {
				t.Errorf("%d indexes not written, %d segments not read", failed, n)
			}
			if last, _ := open(t, mem.FS(), Options{SegmentBytes: small}).Group(1).LastIndex(); last != 20 {
				t.Errorf("%d entries", last)
			}
		}
	}
}

// Goal: an entry of half a segment still fits beside the states of many groups. The segment then
// gets no index, because there is no space for one.
func TestLog_SealTooLarge(t *testing.T) {
	mem := disk.NewMem(1)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	for id := range uint64(300) { // 5 blocks of states, 4 of an index
		l.Group(id)
	}
	for i := range uint64(4) {
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(i+1, i+1, 1, small/2)}))
	}
	must(t, l.Close())
	must(t, mem.FS().Remove(indexName))
	if n := sameUnread(t, mem.FS(), Options{SegmentBytes: small}); n != 0 || l.tail != 4 {
		t.Errorf("%d segments, of which %d have an index", l.tail, n)
	}
}

// Goal: no content of a segment's index causes a panic, even if its checksum is valid.
func FuzzSealed(f *testing.F) {
	g := sealedGroup{id: 1, base: 2, baseTerm: 1, last: 4}
	b := appendWords(nil, g.id, g.base, g.baseTerm, g.last, 1)
	f.Add(appendRefs(b, []ref{{term: 1, segment: 1, place: 100, sizeForm: 9}}))
	f.Add(appendWords(nil, 1, 0, 0, 0, 0))
	f.Add(appendWords(nil, 1, 0, 0, ^uint64(0), 1<<60))
	f.Fuzz(func(t *testing.T, b []byte) {
		groups, err := sealedGroups(b)
		if err != nil {
			return
		}
		l := newLog(disk.NewMem(1).FS(), Options{}, nil)
		for _, x := range groups {
			for _, known := range []*Group{newGroup(l, x.id), {log: l, first: 3, base: 2, refs: make([]ref, 5)}} {
				known.skip(x)
				if known.last() != x.last || known.base != x.base || known.first < x.base+1 {
					t.Fatalf("%+v made of %+v", known, x)
				}
			}
		}
	})
}
