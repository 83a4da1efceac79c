package monitorcmd

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
)

// Goal: --follow shows each event once, also when another node tells it later, or its entry comes late.
func TestEvents_Follow(t *testing.T) {
	var out bytes.Buffer
	c := &Commands{&base.Env{Out: term.NewScreen(&out)}}
	event := func(text string, ids ...string) control.Event {
		return control.Event{Time: time.Unix(1000, 0), Text: text, IDs: ids}
	}
	shown := map[string]time.Time{}
	for _, look := range [][]control.Event{
		{event("one", "a")},
		{event("one", "a", "b"), event("two", "c")},
		{event("late", "d"), event("one", "b", "a"), event("two", "c")},
	} {
		if err := c.showNew(look, shown); err != nil {
			t.Fatal(err)
		}
	}
	for text, want := range map[string]int{"One.": 1, "Two.": 1, "Late.": 1} {
		if got := strings.Count(out.String(), text); got != want {
			t.Errorf("%q is shown %d times", text, got)
		}
	}
}

func TestEvents_Since(t *testing.T) {
	now := time.Unix(1e9, 0)
	for text, want := range map[string]time.Time{"90s": now.Add(-90 * time.Second), "2001-09-09T01:46:40Z": now,
		"01:46 UTC": now.Add(-40 * time.Second)} {
		if got, err := sinceTime(text, now); err != nil || !got.Equal(want) {
			t.Errorf("%s: %s, %v", text, got, err)
		}
	}
	for _, bad := range []string{"last night", "-5m", ""} {
		if _, err := sinceTime(bad, now); err == nil || !strings.Contains(err.Error(), "--since") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

// Goal: the line of an event shows its nodes, level, name and sentence.
func TestEvents_Text(t *testing.T) {
	at := time.Unix(1000, 0)
	merged := []control.Event{
		{Nodes: []string{"n2", "n1"}, Time: at, Event: "primary", Level: "info", Text: "text",
			Took: 300 * time.Millisecond, Details: map[string]string{"primary": "n2", "term": "5"}},
		{Nodes: []string{"n2"}, Time: at, Event: "peer-down", Level: "info", Text: "text", Peer: "n3"},
	}
	if text := EventsText(merged); !strings.Contains(text, "n2,n1  info  primary    Node n2 became the primary of the cluster state after 300ms") || !strings.Contains(text, "The connection to n3 was lost.") {
		t.Errorf("text:\n%s", text)
	}
}

func TestSinceTime_Days(t *testing.T) {
	now := time.Now()
	if from, err := sinceTime("7d", now); err != nil || now.Sub(from) != 7*24*time.Hour {
		t.Errorf("--since 7d: %v, %v", from, err)
	}
}
