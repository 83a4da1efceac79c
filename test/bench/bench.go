package main

import (
	"fmt"
	"os"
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
