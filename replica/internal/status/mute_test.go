package status

import (
	"testing"
	"time"
)

// Goal: a mute outlasts changes of a problem's figures and cause, but nothing that makes it worse.
func TestWithMutes(t *testing.T) {
	now := time.Now()
	muted := Problem{Severity: Warning, Check: "c", Text: "node n1 has 3 faults: why", Guests: "100 101"}
	for _, c := range []struct {
		p      Problem
		after  time.Duration
		silent bool
	}{
		{muted, 0, true},
		{Problem{Severity: Warning, Check: "c", Text: "node n1 has 4 faults: another cause", Guests: "101"}, 0, true},
		{muted, time.Hour, false},
		{Problem{Severity: Critical, Check: "c", Text: muted.Text}, 0, false},
		{Problem{Severity: Warning, Check: "c", Text: muted.Text, Guests: "100 102"}, 0, false},
		{Problem{Severity: Warning, Check: "c", Text: "node n2 has 3 faults: why"}, 0, false},
		{Problem{Severity: Warning, Check: "d", Text: muted.Text}, 0, false},
	} {
		mutes := map[string]Mute{MuteKey(muted): {Severity: Warning, Until: now.Add(time.Hour), Count: 2, Guests: []string{"100", "101"}}}
		h := withMutes([]Problem{c.p}, mutes, now.Add(c.after))
		if (h.Verdict == OK) != c.silent || (len(h.Muted) == 1) != c.silent || len(h.Muted)+len(h.Problems) != 1 {
			t.Errorf("%+v: %+v", c, h)
		}
	}
}
