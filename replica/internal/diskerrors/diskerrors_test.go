package diskerrors

import (
	"testing"
	"time"
)

// Goal: only many errors in a short time make a disk count as failing, and they do so once.
func TestCounter(t *testing.T) {
	var c Counter
	now := time.Hour
	add := func(errors int, every time.Duration) {
		for range errors {
			now += every
			c.Add(now)
		}
	}
	if add(10*Many, time.Minute); c.IsFailing(now) {
		t.Error("one error a minute counts as failing")
	}
	if add(Many, time.Second); !c.IsFailing(now) || c.IsFailing(now) {
		t.Error("a burst of errors does not count exactly once")
	}
	if during, after := c.Count(now+ReportFor-1), c.Count(now+ReportFor); during != 11*Many || after != 0 {
		t.Errorf("it reports %d errors, and %d a week later", during, after)
	}
}
