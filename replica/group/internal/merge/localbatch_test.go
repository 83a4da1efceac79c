package merge

import (
	"testing"
	"time"
)

// Goal: batches grow on a hard disk and on an idle volume, and stay small where guests would wait for them.
// Method: a commit takes 1 ms, and 0.7 ms for each MiB that it applies.
func TestLocalBatch(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		name        string
		readPerMiB  time.Duration
		idle        bool
		least, most uint64
	}{
		{"an idle hard disk", 6 * time.Millisecond, true, 64, 64},
		{"a hard disk with guests", 6 * time.Millisecond, false, 2, 16},
		{"an SSD with guests", 500 * time.Microsecond, false, 1, 4},
	} {
		var l localBatch
		var size uint64
		for range 20 {
			size = max(l.pace(c.idle).bytes/mib, 1)
			n := time.Duration(size)
			l.adjust(batch{moved: size * mib, plan: n * c.readPerMiB, commit: time.Millisecond + n*700*time.Microsecond}, c.idle)
		}
		if size < c.least || size > c.most {
			t.Errorf("%s: %d MiB, want %d to %d", c.name, size, c.least, c.most)
		}
		if c.idle && l.pace(false).bytes > mib {
			t.Errorf("%s: the batch stays large when a guest comes", c.name)
		}
	}
}
