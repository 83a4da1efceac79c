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
		{Problem{Severity: Warning, Check: "c", Text: muted.Text}, 0, false},
		{Problem{Severity: Warning, Check: "c", Text: muted.Text, Guests: "100", Object: OnNodes("n1")}, 0, true},
	} {
		mutes := map[string]Mute{MuteKey(muted): {Severity: Warning, Until: now.Add(time.Hour), Count: 2, Guests: []string{"100", "101"}}}
		h := withMutes([]Problem{c.p}, mutes, now.Add(c.after))
		if (h.Verdict == OK) != c.silent || (len(h.Muted) == 1) != c.silent || len(h.Muted)+len(h.Problems) != 1 {
			t.Errorf("%+v: %+v", c, h)
		}
	}
}

// Goal: a problem with an object is identified by that alone, whatever its text says.
func TestSubject(t *testing.T) {
	objects := []Object{{Cluster: true}, {Volume: "4tb"}, {Volume: "8tb"}, {Nodes: "4tb"}, {Mirror: "4tb"}, OnNodes("b", "a"),
		{Volume: "4tb", Nodes: "a"}, {Volume: "4tb", File: "1"}, {Volume: "4tb", Time: 1}}
	for i, a := range objects {
		for j, b := range objects {
			if same := (Problem{Check: "c", Text: "x", Object: a}).Subject() == (Problem{Check: "c", Text: "y", Object: b}).Subject(); same != (i == j) {
				t.Errorf("%+v and %+v: the same subject is %t", a, b, same)
			}
		}
	}
}

// Goal: a link's problem is listed once, with its object, if only one of its nodes has been upgraded.
func TestProblems_OfOlderAgent(t *testing.T) {
	older, newer := Problem{Check: "c", Text: "x"}, Problem{Check: "c", Text: "x", Object: OnNodes("a", "b")}
	for _, order := range [][]Problem{{older, newer}, {newer, older}} {
		var l Problems
		if l.AddAll(order...); len(l) != 1 || l[0] != newer {
			t.Errorf("%+v", l)
		}
	}
}
