package group

import (
	"testing"
	"time"
)

// Goal: after days of writes, the history stays small and still knows the age of any entry.
func TestAppendHistory(t *testing.T) {
	const seconds, first = 3 * 86400, 1000
	at := func(sec uint64) appendSample {
		return appendSample{at: time.Duration(sec) * time.Second, last: first + 10*sec, bytes: 100 * sec}
	}
	var h appendHistory
	h.begin(at(0))
	for sec := range uint64(seconds) {
		if h.note(at(sec + 1)); len(h.samples) >= maxSamples {
			t.Fatalf("%d samples after %d s", len(h.samples), sec)
		}
	}
	for ago := uint64(1); ago < seconds; ago *= 3 {
		lag, slack := h.lag(at(seconds-ago).last, at(seconds)), ago/agePrecision+1
		if age := uint64(lag.Age.Seconds()); age > ago || age+slack < ago || lag.Bytes < 100*ago || lag.Bytes > 100*(ago+slack) || lag.AtLeast {
			t.Errorf("%d s behind: %+v", ago, lag)
		}
	}
	if lag, want := h.lag(0, at(seconds)), (Lag{Bytes: 100 * seconds, Age: seconds * time.Second, AtLeast: true}); lag != want {
		t.Errorf("a member that never answered: %+v, want %+v", lag, want)
	}
	if lag := h.lag(at(seconds).last, at(seconds)); lag != (Lag{}) {
		t.Errorf("a member that has everything: %+v", lag)
	}
}
