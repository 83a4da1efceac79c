package wal

import (
	"testing"
	"time"
)

// Goal: the flush time follows the small frames. Large ones and a few slow ones do not raise it, and frames grow
// only while it is slow.
func TestFlushTime(t *testing.T) {
	l := &Log{opt: Options{SegmentBytes: 64 << 20}}
	step := func(count, bytes int, took, want time.Duration, wantFrame int) {
		t.Helper()
		for range count {
			l.flushes.note(bytes, took)
		}
		if l.FlushTime() != want || l.maxFrame() != wantFrame {
			t.Errorf("the flush time is %s, and a frame may have %d bytes", l.FlushTime(), l.maxFrame())
		}
	}
	step(8, 4096, time.Millisecond, time.Millisecond, maxFrameBytes)
	step(20, 1<<20, time.Second, time.Millisecond, maxFrameBytes)
	step(7, 4096, 5*time.Millisecond, time.Millisecond, maxFrameBytes)
	step(1, 4096, 5*time.Millisecond, 5*time.Millisecond, slowFlushFrameBytes)
	step(1, 1<<20, time.Millisecond, time.Millisecond, maxFrameBytes)
}
