package wal

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
)

// Goal: a failed write or sync stops the log permanently.
func TestLog_FailureIsFinal(t *testing.T) {
	for _, failing := range []string{"writesync", "sync"} {
		mem := disk.NewMem(1)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		g := l.Group(1)
		must(t, do(l, Append{Group: g, Entries: entries(1, 2, 1, 10)}))
		fault, once := errors.New("fault"), atomic.Bool{}
		mem.OnOp(func(op, name string, off, n int64) error {
			if op == failing && !once.Swap(true) {
				return fault
			}
			return nil
		})
		want(t, do(l, Append{Group: g, Entries: entries(3, 3, 1, 10)}), fault)
		<-l.Done()
		want(t, l.Err(), fault)
		want(t, do(l, Append{Group: g, Entries: entries(3, 3, 1, 10)}), fault)
		want(t, do(l, Append{Group: l.Group(2)}), fault)
		if got := bounds(g); got != "1-2" {
			t.Fatal("what was not durable is shown:", got)
		}
		want(t, l.Close(), fault)
		want(t, do(l, Append{Group: g}), fault)
		l = open(t, mem.FS(), Options{SegmentBytes: small})
		if got := bounds(l.Group(1)); got != "1-2" && got != "1-3" {
			t.Fatal(got)
		}
	}
}

// Goal: a log without free space waits, and counts as neither failed nor hung. It resumes once
// there is space, and acknowledges nothing before it is durable. Method: there is no space for a
// new segment, or none for a frame in a preallocated segment. The latter happens on copy-on-write
// file systems, when the pool is full or a quota is reached.
func TestLog_FullDisk(t *testing.T) {
	mem := disk.NewMem(1)
	mem.SetSpace(small - 1)
	_, err := Open(mem.FS(), Options{SegmentBytes: small}, nil)
	want(t, err, syscall.ENOSPC)
	for name, fault := range map[string]error{"no segment": nil, "full pool": syscall.ENOSPC, "quota": syscall.EDQUOT} {
		t.Run(name, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testFullLog(t, fault) }) })
	}
}

func testFullLog(t *testing.T, fault error) {
	mem := disk.NewMem(1)
	mem.SetSpace(3 * small)
	l := open(t, mem.FS(), Options{SegmentBytes: small})
	g := l.Group(1)
	last, acked := uint64(0), make(chan error, 1000)
	add := func() {
		last++
		l.Append(Append{Group: g, Entries: entries(last, last, 1, 10000), Done: func(err error) { acked <- err }})
		synctest.Wait()
	}
	if fault != nil {
		add()
		mem.OnOp(func(op, _ string, _, _ int64) error {
			if op == "writesync" {
				return fault
			}
			return nil
		})
	}
	for range 40 {
		add()
	}
	synctest.Sleep(time.Hour)
	if _, busy := l.Progress(); busy || !l.LacksSpace() || l.Err() != nil || l.InFlight() != 0 {
		t.Fatalf("full for an hour: busy %t, lacks room %t, error %v", busy, l.LacksSpace(), l.Err())
	}
	durable := uint64(len(acked))
	if got := bounds(g); durable == last || durable == 0 || got != fmt.Sprintf("1-%d", durable) {
		t.Fatalf("%d of %d entries are acknowledged, and %s are there", durable, last, got)
	}
	mem.OnOp(nil)
	mem.SetSpace(20 * small)
	synctest.Sleep(2 * spaceWait)
	if uint64(len(acked)) != last || l.LacksSpace() {
		t.Fatalf("with room again %d of %d entries are acknowledged", len(acked), last)
	}
	for range last {
		must(t, <-acked)
	}
	must(t, l.Close())
	l = open(t, mem.FS(), Options{SegmentBytes: small})
	if got := bounds(l.Group(1)); got != fmt.Sprintf("1-%d", last) {
		t.Fatal(got)
	}
}

// Goal: a log that waits for space can be closed. When it is reopened, also after a crash, it has
// all acknowledged entries.
func TestLog_FullAndClosed(t *testing.T) {
	for _, crash := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			mem := disk.NewMem(1)
			mem.SetSpace(3 * small)
			l := open(t, mem.FS(), Options{SegmentBytes: small})
			acked := uint64(0)
			for i := range uint64(40) {
				l.Append(Append{Group: l.Group(1), Entries: entries(i+1, i+1, 1, 10000), Done: func(err error) {
					if err == nil {
						acked++
					}
				}})
			}
			time.Sleep(time.Minute)
			if crash {
				mem.Crash()
			}
			if err := l.Close(); err == nil {
				t.Error("closed without an error, and not all is written")
			}
			mem.SetSpace(0)
			l = open(t, mem.FS(), Options{SegmentBytes: small})
			if got := bounds(l.Group(1)); acked == 0 || got != fmt.Sprintf("1-%d", acked) {
				t.Errorf("%s are there, %d were acknowledged", got, acked)
			}
		})
	}
}

// Goal: WriteInline never blocks its caller on a full disk.
func TestLog_FullAndInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := disk.NewMem(1)
		mem.SetSpace(3 * small)
		l := open(t, mem.FS(), Options{SegmentBytes: small})
		defer l.Close() // with an error: not everything is written
		for i := uint64(1); !l.LacksSpace(); i++ {
			var returned atomic.Bool
			l.Append(Append{Group: l.Group(1), Entries: entries(i, i, 1, 10000), Lend: true, Done: func(error) {}})
			go func() { l.WriteInline(); returned.Store(true) }()
			if synctest.Wait(); !returned.Load() {
				t.Fatalf("the caller of entry %d waits", i)
			}
		}
	})
}

// stuckJournal is a log output that blocks until release is closed.
type stuckJournal struct{ asked, release chan bool }

func (j stuckJournal) Write(b []byte) (int, error) {
	select {
	case j.asked <- true:
	default:
	}
	<-j.release
	return len(b), nil
}

// Goal: a system journal that blocks, because its disk hangs, does not block the write-ahead log
// when that logs a warning. Method: one index cannot be written, or one segment cannot be created.
func TestLog_JournalHangs(t *testing.T) {
	for failing, fault := range map[string]error{"writesync": syscall.EIO, "preallocate": syscall.ENOSPC} {
		t.Run(failing, func(t *testing.T) { synctest.Test(t, func(t *testing.T) { testJournalHangs(t, failing, fault) }) })
	}
}

func testJournalHangs(t *testing.T, failing string, fault error) {
	mem := disk.NewMem(1)
	journal := stuckJournal{make(chan bool, 1), make(chan bool)}
	l, err := Open(mem.FS(), Options{SegmentBytes: small}, slog.New(slog.NewTextHandler(journal, nil)))
	must(t, err)
	defer l.Close()
	defer close(journal.release)
	failed := false // used only by the preparer
	mem.OnOp(func(op, _ string, off, n int64) error {
		if op == failing && off+n == small && !failed {
			failed = true
			return fault
		}
		return nil
	})
	for next, after := uint64(1), 0; after < 2*small/10000; next++ {
		must(t, do(l, Append{Group: l.Group(1), Entries: entries(next, next, 1, 10000)}))
		synctest.Wait()
		if !l.mu.TryLock() {
			t.Fatal("a write to the log waits for the journal")
		}
		l.mu.Unlock()
		if after > 0 || len(journal.asked) > 0 {
			after++
		} else if next > 10*small/10000 {
			t.Fatal("nothing was said")
		}
	}
}
