package wal

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"trinas/replica/disk"
)

// Goal: segments are freed, oldest first, once no group needs them, and are recycled. An idle group
// still keeps its hard state and its base.
func TestLog_Recycling(t *testing.T) {
	mem := disk.NewMem(1)
	created := atomic.Int64{}
	mem.OnOp(func(op, name string, off, n int64) error {
		if op == "create" {
			created.Add(1)
		}
		return nil
	})
	l := open(t, mem.FS(), Options{SegmentBytes: small, CacheBytes: 1})
	idle, busy := l.Group(1), l.Group(2)
	must(t, do(l, Append{Group: idle, Entries: entries(1, 5, 3, 10), HardState: hardState{3, 1, 5}.proto()}))
	idle.Compact(5)
	holder := l.Group(3)
	must(t, do(l, Append{Group: holder, Entries: entries(1, 1, 1, 10)}))
	next := uint64(1)
	fill := func(n int) {
		for range n {
			must(t, do(l, Append{Group: busy, Entries: entries(next, next, 4, 30000)}))
			next++
			busy.Compact(next - 2)
		}
	}
	fill(20)
	if n := l.Bytes(); n < 8*small || !slices.Equal(l.Oldest(), []uint64{3}) {
		t.Fatal(n, l.Oldest())
	}
	holder.Compact(1) // this alone must free segments, without any other write
	must(t, do(l, Append{Group: busy}))
	if n := l.Bytes(); n > 3*small {
		t.Fatal(n)
	}
	fill(5)
	settled := created.Load()
	fill(100)
	if n := l.Bytes(); n > 3*small || created.Load() > settled+2 {
		t.Fatalf("%d bytes in use, %d segments made", n, created.Load()-settled)
	}
	must(t, l.Close())
	l = open(t, mem.FS(), Options{SegmentBytes: small})
	if h := l.Group(1).HardState(); bounds(l.Group(1)) != "6-5" || h.GetTerm() != 3 || h.GetCommit() != 5 {
		t.Fatal(bounds(l.Group(1)), h)
	}
	if got := bounds(l.Group(2)); got != fmt.Sprintf("%d-%d", next-1, next-1) {
		t.Fatal(got)
	}
	must(t, l.Close())

	l = open(t, mem.FS(), Options{SegmentBytes: 4 * small}) // segments of the old size are replaced gradually
	busy = l.Group(2)
	must(t, do(l, Append{Group: busy, Entries: entries(next, next, 4, 2*small)})) // too large for an old segment
	next++
	fill(30)
	must(t, l.Close())
	info, err := mem.FS().Stat(segmentName(l.tail))
	if err != nil || info.SizeBytes != 4*small {
		t.Fatal(info, err)
	}
}

// Goal: a segment is freed only once the base that makes it unnecessary is durable. Compact may be
// called during the write of a frame that frees segments for another reason.
func TestLog_CompactDuringWrite(t *testing.T) {
	mem := disk.NewMem(1)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	for i := range uint64(20) {
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(i+1, i+1, 1, 20000)}))
	}
	writes, early := 0, 0
	mem.OnOp(func(op, name string, off, n int64) error {
		if op == "writesync" && off+n < small { // not a sealed segment's index, which is written in the background
			if writes++; writes == 1 {
				l.Group(1).Compact(20)
			} else {
				l.mu.Lock()
				early = max(early, int(l.oldest)-1)
				l.mu.Unlock()
			}
		}
		return nil
	})
	l.Group(2).Reset(1, 1, nil)
	must(t, do(l, Append{Group: l.Group(2)}))
	must(t, do(l, Append{Group: l.Group(2)}))
	if writes != 2 || early > 0 {
		t.Fatalf("%d writes, %d segments freed before the second was durable", writes, early)
	}
	if l.Bytes() > small {
		t.Fatal("nothing freed in the end")
	}
}

// Goal: a group's base never decreases in the log. While a state record waits for a new segment,
// that segment's first frame must not hold the base of a later Compact. Method: Compact is called
// while the writer waits. The test then checks the bases in all frames.
func TestLog_CompactDuringRoll(t *testing.T) { synctest.Test(t, testCompactDuringRoll) }

func testCompactDuringRoll(t *testing.T) {
	mem := disk.NewMem(1)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	must(t, do(l, Append{Group: l.Group(2), Entries: entries(1, 1, 1, 10)})) // pins all segments, so a Compact alone writes nothing
	synctest.Wait()
	making := make(chan bool)
	mem.OnOp(func(op, _ string, _, _ int64) error {
		if op == "preallocate" {
			<-making
		}
		return nil
	})
	g, next := l.Group(1), uint64(1)
	add := func() (written chan error) {
		written = make(chan error, 1)
		l.Append(Append{Group: g, Entries: entries(next, next, 2, 10000), HardState: hardState{2, 1, next}.proto(),
			Sync: true, Done: func(err error) { written <- err }})
		next++
		synctest.Wait()
		return written
	}
	rolled := 0
	for rolled < 5 {
		written := add()
		if len(written) > 0 {
			must(t, <-written)
			continue
		}
		g.Compact(next - 2) // the waiting record has the previous base
		making <- true
		must(t, <-written)
		rolled++
	}
	mem.OnOp(nil)
	close(making)   // the preparer may already be creating the next segment
	synctest.Wait() // for the last index
	mem.Crash()
	_ = l.Close()
	base := uint64(0)
	for _, f := range frames(t, save(t, mem.FS())) {
		for _, r := range f.records {
			if r.kind == kindState && r.group == 1 {
				if r.index < base {
					t.Errorf("frame %d has base %d after %d", f.frame, r.index, base)
				}
				base = r.index
			}
		}
	}
	if n := sameUnread(t, mem.FS(), Options{SegmentBytes: small}); n != int(l.tail)-1 {
		t.Errorf("%d segments not read, want %d", n, l.tail-1)
	}
	l = open(t, mem.FS(), Options{SegmentBytes: small})
	if first, _ := l.Group(1).FirstIndex(); base == 0 || first != base+1 {
		t.Errorf("base %d in the log, and entries from %d on after the start", base, first)
	}
}
