package wal

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"math"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"go.etcd.io/raft/v3/raftpb"

	"trinas/replica/disk"
)

// fillParkable gives group 7 the entries 3 to 40, of which 39 is indirect and 40 is not committed.
func fillParkable(t *testing.T, l *Log) {
	t.Helper()
	g := l.Group(7)
	must(t, do(l, Append{Group: g, Entries: entries(1, 38, 2, 3000)}))
	large := entry(39, 3, bytes.Repeat([]byte{9}, 9000))
	must(t, do(l, Append{Group: g, Entries: []*raftpb.Entry{large, entry(40, 3, nil)}, Sync: true,
		Briefs:    []IndirectEntry{{Data: []byte("elsewhere"), CRC: crc32.Checksum(large.Data, castagnoli)}, {}},
		HardState: &raftpb.HardState{Term: new(uint64(3)), Vote: new(uint64(2)), Commit: new(uint64(39))}}))
	g.Compact(2)
	must(t, do(l, Append{Group: l.Group(8), Entries: entries(1, 1, 1, 10)})) // saves that base too
}

// stored describes all that the disk has of group 7.
func stored(t *testing.T, l *Log) string {
	t.Helper()
	g := l.Group(7)
	g.mu.Lock()
	g.uncache(len(g.cached))
	text := fmt.Sprint(g.hard, g.base, g.baseTerm, g.bytes)
	for _, r := range g.refs[g.base+1-g.first:] {
		text += fmt.Sprint(" ", r.crc, r.sizeForm)
	}
	first, last := g.base+1, g.last()
	g.mu.Unlock()
	es, err := g.Entries(first, last+1, math.MaxUint64)
	must(t, err)
	for _, e := range es {
		text += fmt.Sprint(" ", e.GetIndex(), e.GetTerm(), crc32.ChecksumIEEE(e.Data))
	}
	return text
}

// Goal: a parked group keeps no segment from being freed, and comes back as it was.
func TestPark_FreesSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		fillParkable(t, l)
		before := stored(t, l)
		must(t, l.Park(7))
		for i := uint64(2); i < 200; i++ {
			must(t, do(l, Append{Group: l.Group(8), Entries: entries(i, i, 1, 8000)}))
			l.Group(8).Compact(i)
		}
		if size := l.Bytes(); size > 2*small {
			t.Errorf("the log has grown to %d bytes", size)
		}
		must(t, l.Unpark(7))
		if after := stored(t, l); after != before {
			t.Errorf("the group was\n%s\nand is\n%s", before, after)
		}
		if names, _ := mem.FS().List(parkedDir); len(names) > 0 {
			t.Errorf("%q is left", names)
		}
	})
}

// Goal: a power cut at any disk operation of Park or Unpark loses nothing.
func TestPark_PowerCut(t *testing.T) {
	for k, cut := 1, true; cut; k++ {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem(uint64(k))
			l := open(t, mem.FS(), Options{SegmentBytes: small})
			fillParkable(t, l)
			before := stored(t, l)
			var ops atomic.Int64
			mem.OnOp(func(op, _ string, _, _ int64) error {
				if op != "read" && op != "stat" && ops.Add(1) == int64(k) {
					mem.Crash()
					return syscall.EIO
				}
				return nil
			})
			if l.Park(7) == nil {
				_ = l.Unpark(7) // it fails at the cut
			}
			cut = ops.Swap(int64(k)) >= int64(k)
			mem.Crash()
			l.Close()
			l = open(t, mem.FS(), Options{SegmentBytes: small})
			must(t, l.Unpark(7))
			if after := stored(t, l); after != before {
				t.Fatalf("cut at operation %d: the group was\n%s\nand is\n%s", k, before, after)
			}
		})
	}
}

// Goal: parked entries never replace those of a replica that an older release has rebuilt since.
func TestPark_Outdated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, disk.NewMem(1).FS(), Options{SegmentBytes: small})
		fillParkable(t, l)
		must(t, l.Park(7))
		must(t, do(l, Append{Group: l.Group(7), Entries: entries(41, 42, 3, 100)}))
		before := stored(t, l)
		must(t, l.Unpark(7))
		if after := stored(t, l); after != before {
			t.Errorf("the group was\n%s\nand is\n%s", before, after)
		}
	})
}

// Goal: without space for the parked log, Park fails instead of waiting, and the group stays whole.
func TestPark_NoSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		fillParkable(t, l)
		synctest.Wait()
		before := stored(t, l)
		space, err := mem.FS().Space()
		must(t, err)
		mem.SetSpace(int64(space.TotalBytes-space.FreeBytes) + small + small/2)
		if err := l.Park(7); !disk.IsNoSpace(err) {
			t.Errorf("Park: %v, want a lack of space", err)
		}
		if after := stored(t, l); after != before {
			t.Errorf("the group was\n%s\nand is\n%s", before, after)
		}
	})
}
