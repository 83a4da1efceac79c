package merge

import "time"

// The entries of a local merge are small, so its batches are sized by time. Each batch costs a commit, and
// on a hard disk the seeks between reading and writing. The pause that follows is when it is written back.

const (
	// A batch is a number of units. One unit is the smallest batch.
	unitExtents = 8
	unitBytes   = 256 << 10
	mostUnits   = 256
	// mostExtents bounds the entries of a batch, for which the group's other proposals queue.
	mostExtents = 256

	// The time that a batch may take while the volume is idle, and while guests use it.
	idleBatchTime = time.Second
	busyBatchTime = 100 * time.Millisecond
)

// localBatch is the size of the next batch of a local merge.
type localBatch struct {
	units    int
	wasIdle  bool
	quickest time.Duration // of all commits so far: the time of the log and the network alone
}

func (l *localBatch) pace(idle bool) gcPace {
	if l.units == 0 || l.wasIdle && !idle {
		l.units = 1
	}
	l.wasIdle = idle
	return gcPace{extents: min(l.units*unitExtents, mostExtents), bytes: uint64(l.units) * unitBytes, pauseFactor: 1}
}

// adjust doubles or halves the size after a batch. Guests wait while one is applied. So beside them, that
// may take only as long as a commit does anyway, and a little longer on a disk that reads slowly.
func (l *localBatch) adjust(b batch, idle bool) {
	if b.moved == 0 {
		return
	}
	if l.quickest == 0 || b.commit < l.quickest {
		l.quickest = b.commit
	}
	load := float64(b.plan+b.commit) / float64(idleBatchTime)
	if !idle {
		load = max(float64(b.plan+b.commit)/float64(busyBatchTime), float64(b.commit-l.quickest)/float64(l.quickest+b.plan/4+1))
	}
	switch {
	case load > 1:
		l.units = max(l.units/2, 1)
	case load < 0.5:
		l.units = min(l.units*2, mostUnits)
	}
}
