package group

import (
	"slices"
	"time"
)

// This file implements group commit. A client that keeps 16 requests in flight often sends them
// together, waits for all replies, and then sends the next 16. Without a delay, the first request
// would be logged alone. The others would wait for its sync and then need a second one. So the
// first operation of a burst waits until the batch is as large as recent bursts were, and one sync
// covers them all. That makes small writes at depth 16 about a fifth faster.
//
// This is write gathering (Juszczak, USENIX Winter 1994), or PostgreSQL's commit_delay, driven by
// the clients' behaviour instead of a setting. Operations that arrive one at a time never wait.

const (
	// burstsLooked is the number of recent bursts that are remembered. A batch waits only for the
	// size that all of them reached.
	burstsLooked = 8
	// burstTime is the longest delay. The runtime's timers may stretch it to a millisecond.
	burstTime = 250 * time.Microsecond
	// burstBytes is the size from which a batch is not delayed, because a sync then costs little
	// compared with the write.
	burstBytes = 256 << 10
)

// bursts records how many operations have recently arrived together. A burst begins when none of
// the group's proposals is pending in the log. Only the owner of the Raft loop may access it.
type bursts struct {
	size  int               // peak number of operations in flight in the current burst
	last  [burstsLooked]int // the sizes of the previous bursts
	next  int               // the next slot to overwrite in last
	late  int               // consecutive delays that timed out before the batch filled
	until time.Time         // when the current delay ends; zero if the batch is not delayed
	timer *time.Timer
}

// delaysBatch reports whether the batch should wait for more proposals. It waits only while none of
// this group's proposals is pending in the log. Otherwise proposals accumulate anyway during the
// log write.
func (g *Group) delaysBatch() bool {
	b := &g.bursts
	inLog, bytes := g.proposed.load()
	waits := !b.until.IsZero()
	if inLog == 0 && !waits { // a new burst
		b.remember(b.size)
		b.size = 0
	}
	b.size = max(b.size, int(g.proposed.inFlight()))
	enough := inLog > 0 || bytes >= burstBytes || len(g.batch) >= slices.Min(b.last[:])
	switch {
	case enough && !waits:
		return false
	case enough, waits && !time.Now().Before(b.until):
		if enough {
			b.late = 0
		} else if b.late++; b.late > 1 { // the clients send slowly: do not wait for a while
			b.remember(1)
		}
		b.until = time.Time{}
		b.timer.Stop()
		return false
	case waits:
		return true
	}
	b.until = time.Now().Add(burstTime)
	if b.timer == nil {
		// The empty event starts a round, which proposes the batch.
		b.timer = time.AfterFunc(burstTime, func() { g.post(event{call: func() {}}) })
	} else {
		b.timer.Reset(burstTime)
	}
	return true
}

func (b *bursts) remember(size int) {
	b.last[b.next] = size
	b.next = (b.next + 1) % len(b.last)
}
