package daemon

import (
	"strings"
	"testing"
	"time"

	"trinas/agent/journal"
)

// Goal: what several nodes tell of one thing is one line, what each tells of itself is not, and lines
// are in order whoever told them first.
func TestEvents_Merge(t *testing.T) {
	at := func(ms int) time.Time { return time.Unix(1000, 0).UTC().Add(time.Duration(ms) * time.Millisecond) }
	entry := func(ms int, node, event, peer string, took time.Duration, details ...string) journal.Entry {
		e := journal.Entry{ID: node + at(ms).String(), Time: at(ms), Node: node, Event: event, Peer: peer, Took: took,
			Level: "info", Text: "text", Details: map[string]string{}}
		for i := 0; i+1 < len(details); i += 2 {
			e.Details[details[i]] = details[i+1]
		}
		return e
	}
	merged := mergeEvents([]journal.Entry{
		entry(10, "n1", "primary", "", 200*time.Millisecond, "primary", "n2", "term", "5"),
		entry(400, "n1", "primary", "", 0, "primary", "n3", "term", "6"),
		entry(8000, "n1", "peer-down", "n3", 0),
		entry(0, "n2", "primary", "", 300*time.Millisecond, "primary", "n2", "term", "5"),
		entry(5, "n2", "resync-begin", "", 0),
		entry(20, "n2", "peer-down", "n3", 0),
		entry(390, "n2", "primary", "", 0, "primary", "n3", "term", "6"),
		entry(6, "n3", "resync-begin", "", 0),
	})
	var got []string
	for _, e := range merged {
		got = append(got, strings.Join(e.Nodes, ",")+" "+e.Event+" "+e.Details["term"]+" "+e.Took.String())
	}
	want := "n2,n1 primary 5 300ms|n2 resync-begin  0s|n3 resync-begin  0s|n2 peer-down  0s|n2,n1 primary 6 0s|n1 peer-down  0s"
	if strings.Join(got, "|") != want {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "|"), want)
	}
	if first := merged[0]; first.Text != "text" || first.Details["primary"] != "n2" || merged[3].Peer != "n3" {
		t.Errorf("the merge lost text, details or peer: %+v", merged)
	}
}
