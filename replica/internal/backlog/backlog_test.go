package backlog

import (
	"testing"
	"time"
)

const ms = time.Millisecond

// Goal: the delay is nothing for a burst, the disk's own time at the steady backlog, and bounded beyond.
func TestReport_Delay(t *testing.T) {
	for _, c := range []struct {
		report Report
		want   time.Duration
	}{
		{Report{Burst, 8 * ms}, 0},
		{Report{(Burst + Steady) / 2, 8 * ms}, 2 * ms},
		{Report{Steady, 8 * ms}, 8 * ms},
		{Report{time.Hour, 8 * ms}, 16 * ms},
		{Report{time.Hour, time.Second}, longestDelay},
		{Report{time.Hour, 0}, 0},
	} {
		if got := c.report.Delay(Seek); got != c.want {
			t.Errorf("%+v: %v, want %v", c.report, got, c.want)
		}
	}
}

// Goal: the slowest disk sets the pace, unless a majority is much faster.
func TestSlowest(t *testing.T) {
	good, weak, dying := Report{time.Second, 5 * ms}, Report{2 * time.Second, 20 * ms}, Report{time.Minute, 21 * ms}
	for _, c := range []struct {
		name    string
		reports []Report
		want    Report
	}{
		{"a weak disk", []Report{weak, good, good}, weak},
		{"a dying disk", []Report{good, dying, good}, good},
		{"a dying disk that the majority needs", []Report{dying, good}, dying},
		{"a dying disk and a witness", []Report{dying, good, {}}, good},
		{"two older nodes", []Report{{}, weak, {}}, Report{}},
		{"no majority", []Report{good}, good},
	} {
		if got := Slowest(c.reports, 2); got != c.want {
			t.Errorf("%s: %+v, want %+v", c.name, got, c.want)
		}
	}
}

// Goal: one stall or shortcut does not change the estimate, and a lasting change does so quickly in both directions.
func TestMeter(t *testing.T) {
	var m Meter
	work := func(seeks int, each, want time.Duration) {
		t.Helper()
		for range seeks {
			m.Add(Seek, each)
		}
		if got := m.PerSeek(); got != want {
			t.Errorf("%v after %d seeks of %v, want %v", got, seeks, each, want)
		}
	}
	m.Assume(HardDisk)
	work(1300, ms/10, ms/10)
	work(1, 10*time.Second, ms/10)
	work(5000, ms/10, ms/10)
	work(75, 10*ms, 10*ms)
	work(300, 0, 10*ms) // a sync has written the backlog
	work(75, 10*ms, 10*ms)
}
