package diskhealth

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/disk"
)

// Goal: the delay grows to an hour, and starts over after a quiet time. What guests need waits for seconds at most.
// A missing majority counts only once it has outlasted an election.
func TestRetry(t *testing.T) {
	var r Retry
	now := time.Hour
	for _, minutes := range []time.Duration{0, 1, 2, 4, 8, 16, 32, 60, 60} {
		if r.Failed(now, 0); r.Next() != now+minutes*time.Minute || r.IsNeeded(now+neededDelay, NotNeeded) {
			t.Fatalf("the delay is %s, want %d minutes", r.Next()-now, minutes)
		}
		if atOnce := r.IsNeeded(now+CheckEvery, GuestsNeed); atOnce != (minutes <= 2) {
			t.Errorf("with a delay of %d minutes, it is due for guests at the first check: %t", minutes, atOnce)
		}
		if r.IsNeeded(now+neededDelay, MajorityNeeds) || !r.IsNeeded(now+neededDelay, MajorityNeeds) {
			t.Errorf("with a delay of %d minutes, a majority does not get it at the third check", minutes)
		}
		now = r.Next() + time.Second
	}
	if r.Failed(now+longDelay, ShortDelay); r.Failures() != 1 || r.Next() != now+longDelay+ShortDelay {
		t.Errorf("after an hour without a failure: %+v", r)
	}
}

// Goal: a disk is slow only if most of its requests are, and those of its peers are not. The reads that are queued
// before a probe do not count against it.
func TestMonitor_Slow(t *testing.T) {
	for name, c := range map[string]struct {
		takes, peers time.Duration
		reads        int64
		once, want   bool
	}{
		"dying":            {takes: time.Second, want: true},
		"all under load":   {takes: time.Second, peers: 400 * time.Millisecond},
		"a long queue":     {takes: time.Second, reads: 100},
		"one slow request": {takes: 4 * time.Second, once: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			m, checks, changes := NewMonitor(), atomic.Int64{}, 0
			m.Reads.Store(c.reads)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err := m.Run(ctx, Disk{StallAfter: 5 * time.Second,
				Check: func(bool) (bool, error) {
					if checks.Add(1) == 1 || !c.once {
						time.Sleep(c.takes)
					}
					return true, nil
				},
				GiveUp:   func(time.Duration) error { return nil },
				PeerTime: func(context.Context) (time.Duration, bool) { return c.peers, true },
				Changed:  func(string) { changes++ },
			})
			if time.Sleep(c.takes); err != nil || (changes == 1) != c.want || changes > 1 {
				t.Errorf("%s: %d changes, %v", name, changes, err)
			}
		})
	}
}

// Goal: once a pinned directory was replaced, no call reaches the other one, and no file looks missing.
func TestPin(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "pinned")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Mkdir(dir, 0o700))
	pin, err := NewPin(disk.OS(dir))
	must(err)
	must(pin.FS().MkdirAll("sub"))
	sub := pin.FS().Sub("sub")
	must(ProbeOnce(sub, disk.BlockBytes))
	must(errors.Join(os.Rename(dir, dir+".old"), os.MkdirAll(filepath.Join(dir, "sub"), 0o700)))
	_, opened := sub.Open("a", disk.Create)
	_, found := sub.Stat("b")
	for i, err := range []error{opened, found, sub.MkdirAll("c"), sub.Rename("a", "d"), sub.Remove("a"), sub.RemoveAll("a"), sub.SyncDir(".")} {
		if lost, _ := errors.AsType[*LostError](err); lost == nil || !lost.Covered || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("call %d: %v", i, err)
		}
	}
	for _, path := range []string{dir, dir + ".old"} {
		if names, err := os.ReadDir(filepath.Join(path, "sub")); err != nil || len(names) > 0 {
			t.Errorf("%s has %v: %v", path, names, err)
		}
	}
}
