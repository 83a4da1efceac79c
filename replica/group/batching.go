package group

import (
	"slices"
	"time"
)

// A client that keeps 16 requests under way often sends them together, waits for all the answers, and sends the next 16. The first
// of them would go to the log alone, and the others would wait for its sync and need one more. So the first operation of a burst
// waits until as many have come as came together lately, and one sync does for all: write gathering (Juszczak, USENIX Winter
// 1994), or PostgreSQL's commit_delay, by what the clients do instead of by a setting. One operation after the other never waits.

const (
	burstsLooked = 8                      // so many bursts in a row must have been as large
	burstTime    = 250 * time.Microsecond // longest wait; the runtime's timers may make a millisecond of it
	burstBytes   = 256 << 10              // from here on a sync costs little beside the writing, and nothing waits
)

// bursts is what a group remembers of its operations' company. Baton holder only.
type bursts struct {
	size  int               // most operations under way at once in this burst: since none was in the log
	last  [burstsLooked]int // the same of the last ones
	next  int               // place in last
	late  int               // waits in a row that ended without the company
	until time.Time         // the batch waits for company; zero: it does not
	timer *time.Timer
}

// delaysBatch reports whether the batch waits for company. It does only while the log has nothing of this group: else more gathers
// while that is written.
func (g *Group) delaysBatch() bool {
	b := &g.bursts
	inLog, bytes := g.proposed.load()
	waits := !b.until.IsZero()
	if inLog == 0 && !waits { // a new burst
		b.remember(b.size)
		b.size = 0
	}
	b.size = max(b.size, int(g.proposed.underWay()))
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
		b.timer = time.AfterFunc(burstTime, func() { g.post(event{call: func() {}}) }) // a round, which proposes
	} else {
		b.timer.Reset(burstTime)
	}
	return true
}

func (b *bursts) remember(size int) {
	b.last[b.next] = size
	b.next = (b.next + 1) % len(b.last)
}
