package wal

import (
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
)

// Goal: on a copy-on-write disk even a rename, a removal or a directory's sync may find no space. That must leave no gap among the
// segments, and the log continues when space is back. Method: one kind of operation fails for a while as segments are freed.
func TestLog_NoSpaceToReuseSegments(t *testing.T) {
	for _, refused := range []string{"rename", "remove", "syncdir"} {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem(1)
			l := open(t, mem.FS(), Options{SegmentBytes: small})
			g := l.Group(1)
			must(t, do(l, Append{Group: g, Entries: entries(1, 40, 1, small/8)}))
			synctest.Wait()
			var left atomic.Int64
			left.Store(2)
			mem.OnOp(func(op, name string, _, _ int64) error {
				if op == refused && name != disk.BallastFile && left.Add(-1) >= 0 {
					return syscall.EDQUOT
				}
				return nil
			})
			l.KeepFreed(refused != "remove")
			g.Compact(40)
			must(t, do(l, Append{Group: g, Entries: entries(41, 60, 1, small/8)}))
			time.Sleep(time.Minute)
			if left.Load() >= 0 || l.Cramped() {
				t.Errorf("%s: %d refusals are left; cramped: %t", refused, left.Load(), l.Cramped())
			}
			mem.Crash()
			if got := bounds(open(t, mem.FS(), Options{SegmentBytes: small}).Group(1)); got != "41-60" {
				t.Errorf("%s: the log has entries %s", refused, got)
			}
		})
	}
}

// Goal: on a completely full disk, the log still accepts a segment's worth of entries, and reports
// that it is cramped.
func TestLog_Ballast(t *testing.T) {
	for _, copyOnWrite := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem(1)
			mem.SetCopyOnWrite(copyOnWrite)
			l := open(t, mem.FS(), Options{SegmentBytes: small})
			g := l.Group(1)
			must(t, do(l, Append{Group: g, Entries: entries(1, 1, 1, 2)}))
			must(t, l.KeepBallast())
			synctest.Wait()
			mem.FillUp()
			entriesLeft := uint64(38) // of the tail, the spare and the ballast
			if copyOnWrite {
				entriesLeft = 16 // of the ballast alone
			}
			for i := range entriesLeft {
				l.Append(Append{Group: g, Entries: entries(i+2, i+2, 1, 2)})
				synctest.Wait()
			}
			if last, _ := g.LastIndex(); last != entriesLeft+1 || !l.Cramped() {
				t.Errorf("copy on write %t: the log ends at entry %d; cramped: %t", copyOnWrite, last, l.Cramped())
			}
		})
	}
}

// Goal: after a crash, a log opens on a copy-on-write disk that has no space to write its last frame
// again. It does so only if that frame is durable.
func TestOpen_FullAfterCrash(t *testing.T) {
	mem := disk.NewMem(1)
	mem.SetCopyOnWrite(true)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	must(t, do(l, Append{Group: l.Group(1), Entries: entries(1, 3, 1, 100)}))
	mem.Kill()
	mem.FillUp()

	mem.OnOp(func(op, _ string, _, _ int64) error {
		if op == "sync" {
			return syscall.EIO
		}
		return nil
	})
	_, err := Open(mem.FS(), Options{SegmentBytes: small}, nil)
	want(t, err, syscall.ENOSPC)

	mem.OnOp(nil)
	if last, _ := open(t, mem.FS(), Options{SegmentBytes: small}).Group(1).LastIndex(); last != 3 {
		t.Errorf("the log ends at entry %d, want 3", last)
	}
}

// Goal: on ZFS, no frame is written over an old one, which ZFS would have to read first.
func TestLog_NewSegmentsOnZFS(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		mem.SetCopyOnWrite(true)
		mem.SetZFSReplay(true)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		g := l.Group(1)
		for i := uint64(1); i < 40; i++ {
			must(t, do(l, Append{Group: g, Entries: entries(i, i, 1, 20000)}))
			g.Compact(i)
			synctest.Wait()
			spare := make([]byte, small)
			_, err := l.segments[len(l.segments)-1].file.ReadAt(spare, 0)
			if must(t, err); slices.Max(spare) != 0 || len(l.segments) > 4 {
				t.Fatalf("the spare has old frames, or %d segments are too many", len(l.segments))
			}
		}
	})
}
