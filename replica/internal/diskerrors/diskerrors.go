// Package diskerrors counts the unreadable sectors of a node's disk.
//
// A few of them are repaired from other replicas, and only reported. A disk with many is failing, and
// its slow reads would hold up guests, so the node gives up the replicas that their volumes can spare.
//
// The package must never read a clock itself. Floor 3.
package diskerrors

import (
	"errors"
	"slices"
	"sync"
	"time"
)

const (
	// Many errors within Window mean that a disk is failing.
	Many   = 50
	Window = 10 * time.Minute
	// ReportFor is how long after the last error a disk is reported.
	ReportFor = 7 * 24 * time.Hour
)

// ErrFailing is the cause of a replica's failure when its disk was given up.
var ErrFailing = errors.New("its disk has many unreadable sectors: replace the disk")

// Counter counts the errors of one disk since the agent has started. Times are those of the node's
// clock. The zero value is ready, and it is safe for concurrent use.
type Counter struct {
	mu     sync.Mutex
	total  int
	last   time.Duration
	recent []time.Duration // the last Many errors since IsFailing was true
}

// Add counts an error.
func (c *Counter) Add(now time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total, c.last = c.total+1, now
	if c.recent = append(c.recent, now); len(c.recent) > Many {
		c.recent = slices.Delete(c.recent, 0, 1)
	}
}

// Reset forgets all errors, for a new disk.
func (c *Counter) Reset() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.total, c.recent = 0, nil
}

// MoveTo passes the count to an unused counter, for a disk that continues under another name.
func (c *Counter) MoveTo(other *Counter) {
	c.mu.Lock()
	total, last := c.total, c.last
	c.total, c.recent = 0, nil
	c.mu.Unlock()
	other.mu.Lock()
	defer other.mu.Unlock()
	other.total, other.last = other.total+total, max(other.last, last)
}

// Count returns the number of errors, or 0 if the last one was ReportFor ago.
func (c *Counter) Count(now time.Duration) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	if now-c.last >= ReportFor {
		return 0
	}
	return c.total
}

// IsFailing reports whether there were Many errors within the last Window. It does so once for these
// errors, so that a replica which returns to service is judged by new ones.
func (c *Counter) IsFailing(now time.Duration) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.recent) < Many || now-c.recent[0] > Window {
		return false
	}
	c.recent = nil
	return true
}
