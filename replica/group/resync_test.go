package group

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// Goal: a rate is kept to, and what the work itself takes is no further pause; a long one is not made up for. Method: 1 MiB
// at a time at 256 MiB/s (3.9 ms), where each takes 3 ms by itself.
func TestPace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p RateLimiter
		work := func(pieces int, each time.Duration) time.Duration {
			begun := time.Now()
			for range pieces {
				time.Sleep(each)
				if err := p.Wait(t.Context(), 1<<20, 256<<20); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(begun)
		}
		work(100, 0)
		if took := work(256, 3*time.Millisecond); took < 990*time.Millisecond || took > 1010*time.Millisecond {
			t.Errorf("256 MiB took %v, want 1 s", took)
		}
		time.Sleep(time.Minute)
		if took := work(256, 0); took < time.Second-paceCredit-10*time.Millisecond {
			t.Errorf("after a pause 256 MiB took %v", took)
		}
	})
}

// Goal: no answer to a request for entries makes the decoder panic or return more than it was given.
func FuzzDecodeEntries(f *testing.F) {
	whole := (&Group{}).appendFetched(make([]byte, 17), []*raftpb.Entry{{Data: []byte("first")}, {Data: []byte("second")}})
	if a, err := decodeEntries(whole, 7); err != nil || len(a.entries) != 2 || a.entries[1].GetIndex() != 9 || string(a.entries[1].GetData()) != "second" {
		f.Fatalf("%v, %v", a.entries, err)
	}
	for n := range len(whole) + 1 {
		f.Add(whole[:n])
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		a, err := decodeEntries(b, 7)
		size := 17
		for _, e := range a.entries {
			size += 13 + len(e.GetData())
		}
		if err == nil && size != len(b) || err != nil && !errors.Is(err, errSource) {
			t.Errorf("%d of %d bytes, %v", size, len(b), err)
		}
	})
}
