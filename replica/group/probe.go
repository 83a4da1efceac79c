package group

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// While Raft looks for the end of a follower's log, it repeats its append after each heartbeat response. Heartbeats
// have their own connection, so that is a MiB ten times a second. On a slow link, the repetitions would pile up and
// block the follower's guests. A full follower would receive them for as long as it is full.

// A repetition waits at most as long as its entries take at slowestBytesPerSecond.
const slowestBytesPerSecond = 512 << 10

// unansweredAppend is the last append to a member since its last response. The zero value is none.
type unansweredAppend struct {
	first      uint64 // index of its first entry
	tick, wait uint64 // when it was sent, and how long a repetition waits, in ticks
}

// allows reports whether an append with these entries may be sent, and notes it if so. The time between two
// repetitions doubles.
func (u *unansweredAppend) allows(entries []*raftpb.Entry, tick uint64, every time.Duration) bool {
	if first := entries[0].GetIndex(); first != u.first {
		*u = unansweredAppend{first, tick, 2}
		return true
	}
	bytes := 0
	for _, e := range entries {
		bytes += len(e.GetData())
	}
	wait := min(u.wait, uint64(time.Duration(bytes)*time.Second/slowestBytesPerSecond/every))
	if tick-u.tick < wait {
		return false
	}
	u.tick, u.wait = tick, max(2*wait, 2)
	return true
}
