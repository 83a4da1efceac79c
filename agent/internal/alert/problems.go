package alert

import (
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"trinas/replica"
)

// keysOf identifies a problem, with one key for each guest that it affects. A further guest is news,
// and one guest less is not.
func keysOf(p replica.Problem) (keys []string) {
	subject := fmt.Sprintf("%08x", crc32.ChecksumIEEE([]byte(p.Subject())))
	for guest := range strings.SplitSeq(p.Guests, " ") {
		keys = append(keys, subject+guest)
	}
	return keys
}

// problemHistory tells new problems from those that were reported, and lasting ones from blips.
type problemHistory struct {
	delay   time.Duration
	current []replica.Problem
	// present has, by key, the recent time with that problem, from 0 to delay. It drains as in history.
	present map[string]time.Duration
	// ended has the reported keys that have drained since. Such a problem is new if it returns.
	ended   map[string]bool
	watched time.Duration
}

// add notes that these problems were present for the given time. last is the last message.
func (h *problemHistory) add(problems []replica.Problem, span time.Duration, last record) {
	h.current, h.watched = problems, h.watched+span
	now := h.keys()
	for key, was := range h.present {
		if _, found := slices.BinarySearch(now, key); !found {
			h.present[key] = was - span/drainFactor
		}
	}
	maps.DeleteFunc(h.present, func(_ string, was time.Duration) bool { return was <= 0 })
	for _, key := range now {
		h.present[key] = min(h.present[key]+span, h.delay)
	}
	for _, key := range last.Problems {
		// A node that has just started does not know all problems yet.
		if _, present := h.present[key]; !present && h.watched > drainFactor*h.delay {
			h.ended[key] = true
		}
	}
}

// keys returns those of the current problems, sorted.
func (h *problemHistory) keys() (keys []string) {
	for _, p := range h.current {
		keys = append(keys, keysOf(p)...)
	}
	return sortedSet(keys)
}

// unreported returns the current problems that the last message lacked, and whether one has lasted.
func (h *problemHistory) unreported(last record) (problems []replica.Problem, lasting bool) {
	for _, p := range h.current {
		keys := slices.DeleteFunc(keysOf(p), func(key string) bool {
			_, reported := slices.BinarySearch(last.Problems, key)
			return reported && !h.ended[key]
		})
		if len(keys) > 0 && !slices.Contains(problems, p) {
			problems = append(problems, p)
		}
		lasting = lasting || slices.ContainsFunc(keys, func(key string) bool { return h.present[key] == h.delay })
	}
	return problems, lasting
}

func sortedSet(keys []string) []string {
	slices.Sort(keys)
	return slices.Compact(keys)
}
