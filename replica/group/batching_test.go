package group

import (
	"testing"
	"testing/synctest"
	"time"

	"trinas/replica/group/internal/admit"

	"go.etcd.io/raft/v3/raftpb"
)

// Goal: the first operation of a burst waits until as many have come as in each of the last eight, for 250 µs at most. One after
// the other never waits, nor does one with much data, nor one that comes while the log is written.
func TestGroup_Gathers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pause := time.Duration(0) // between two operations
		g := &Group{closed: true} // so that the timer's event finds nobody
		g.proposed.init(1<<30, func() time.Duration { return time.Hour })
		// After one quick large proposal, no further ones wait.
		quick, _ := g.proposed.queue.Enter(t.Context(), admit.Request{Bytes: 1 << 20}, nil)
		g.proposed.queue.Done(quick, true)
		// burst tells how many of size operations the first write of the log has, and how long they waited.
		burst := func(size, bytes int) (together int, waited time.Duration) {
			var all []*proposal
			began := time.Now()
			propose := func() {
				if len(g.batch) == 0 || g.delaysBatch() {
					return
				}
				if together == 0 {
					together, waited = len(g.batch), time.Since(began)
				}
				ents := make([]*raftpb.Entry, len(g.batch))
				for i := range ents {
					ents[i] = &raftpb.Entry{Index: new(uint64(len(all) - len(g.batch) + i + 1))}
				}
				g.proposed.accept(g.batch, ents)
				g.batch = nil
			}
			for range size {
				p := newProposal(make([]byte, bytes))
				p.ticket, _ = g.proposed.queue.Enter(t.Context(), admit.Request{Bytes: len(p.data)}, nil)
				all, g.batch = append(all, p), append(g.batch, p)
				propose()
				time.Sleep(pause)
			}
			time.Sleep(burstTime)
			propose()
			if len(g.batch) > 0 {
				t.Fatalf("of a burst of %d some still wait", size)
			}
			g.proposed.abandon()
			return together, waited
		}
		check := func(what string, size, bytes, together int, waited time.Duration) {
			t.Helper()
			if n, d := burst(size, bytes); n != together || d != waited {
				t.Errorf("%s: %d of %d together after %v; want %d after %v", what, n, size, d, together, waited)
			}
		}
		check("the first of all", 1, 4096, 1, 0)
		for range burstsLooked {
			check("not known yet", 16, 4096, 1, 0)
		}
		check("known", 16, 4096, 16, 0)
		check("more than known", 20, 4096, 16, 0)
		pause = burstTime
		check("sent slowly", 16, 4096, 2, burstTime)
		check("sent slowly again", 16, 4096, 2, burstTime)
		for range burstsLooked - 1 {
			check("known to be sent slowly", 16, 4096, 1, 0)
		}
		pause = 0
		check("known again", 16, 4096, 16, 0)
		check("much data", 16, burstBytes, 1, 0)
		check("company stays away", 3, 4096, 3, burstTime)
		check("a smaller burst", 16, 4096, 3, 0)
		check("alone again", 1, 4096, 1, burstTime)
		for range 20 {
			check("one after the other", 1, 4096, 1, 0)
		}
	})
}
