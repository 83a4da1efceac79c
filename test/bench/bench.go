package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"time"
)

// bench is what all parts share.
type bench struct {
	settings
	scratch string // a directory
	started time.Time
}

func (b *bench) say(format string, args ...any) {
	fmt.Fprintf(os.Stderr, "%6.1f s  %s\n", time.Since(b.started).Seconds(), fmt.Sprintf(format, args...))
}

func medianBy[R any](runs []R, speed func(R) float64) R {
	sorted := slices.SortedFunc(slices.Values(runs), func(a, b R) int { return cmp.Compare(speed(a), speed(b)) })
	return sorted[(len(sorted)-1)/2]
}
