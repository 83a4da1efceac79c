package wal

import (
	"slices"
	"sync/atomic"
	"time"
)

// A disk without power-loss protection takes milliseconds for each flush, however little is written.
// Its speed then depends on how much shares one flush.

// SlowFlush is the flush time from which sharing flushes matters more than the bytes that are written.
const SlowFlush = 2 * time.Millisecond

const (
	// flushSampleBytes is the largest frame whose time is nearly all flush.
	flushSampleBytes = 64 << 10
	// slowFlushFrameBytes replaces maxFrameBytes while the flush is slow.
	slowFlushFrameBytes = 4 << 20
)

// flushMeter estimates the flush time as the shortest time of the latest small frames. The minimum
// leaves out the waits behind other requests. Only the goroutine that is writing may call note.
type flushMeter struct {
	samples [8]time.Duration // 0 until there have been so many
	next    int
	least   atomic.Int64
}

// note records a frame. A large one counts only if it shows that the estimate is too high.
func (m *flushMeter) note(bytes int, took time.Duration) {
	if bytes <= flushSampleBytes || int64(took) < m.least.Load() {
		m.samples[m.next], m.next = took, (m.next+1)%len(m.samples)
		m.least.Store(int64(slices.Min(m.samples[:])))
	}
}

// FlushTime returns how long the log's disk takes for a small synced write, or 0 while that is unknown.
func (l *Log) FlushTime() time.Duration { return time.Duration(l.flushes.least.Load()) }

// maxFrame returns how many bytes of records a frame may have, unless it has only one.
func (l *Log) maxFrame() int {
	most := int64(maxFrameBytes)
	if l.FlushTime() >= SlowFlush {
		most = slowFlushFrameBytes
	}
	return int(min(most, l.opt.SegmentBytes/4))
}
