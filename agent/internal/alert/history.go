package alert

import (
	"time"

	"trinas/replica"
)

// drainFactor is how much more slowly the time of a fault is forgotten than it was counted. So a
// fault that comes and goes is reported if it is present for more than a fifth of the time.
const drainFactor = 4

// history tells lasting verdicts from blips. Its arrays are indexed by replica.Verdict.Code.
type history struct {
	delay   time.Duration
	present [3]time.Duration // recent time with this verdict or a worse one, from 0 to delay
	absent  [3]time.Duration // uninterrupted time with better verdicts, from 0 to delay
}

// add notes that the verdict was v for the given time.
func (h *history) add(v replica.Verdict, span time.Duration) {
	for code := range h.present {
		if v.Code() >= code {
			h.present[code], h.absent[code] = min(h.present[code]+span, h.delay), 0
		} else {
			h.present[code] = max(h.present[code]-span/drainFactor, 0)
			h.absent[code] = min(h.absent[code]+span, h.delay)
		}
	}
}

// hasLasted reports whether the verdict has been v or worse for long enough.
func (h *history) hasLasted(v replica.Verdict) bool { return h.present[v.Code()] == h.delay }

// worseHasEnded reports whether all verdicts worse than v have ended, apart from rare blips.
func (h *history) worseHasEnded(v replica.Verdict) bool {
	worse := v.Code() + 1
	return worse == len(h.present) || h.absent[worse] == h.delay || h.present[worse] == 0
}
