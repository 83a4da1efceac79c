package journal

import (
	"testing"
	"time"
)

// Goal: entries read as sentences that keep their facts. That includes events without a wording,
// entries that lack an attribute, and names that look like placeholders.
func TestEntry_Sentence(t *testing.T) {
	type details = map[string]string
	for want, e := range map[string]Entry{
		"Node n2 became the primary of volume vms after 300ms without one.": {Event: "primary", Volume: "vms",
			Took: 300 * time.Millisecond, Details: details{"primary": "n2", "term": "5"}},
		"Node n2 became the primary of the cluster state.": {Event: "primary", Details: details{"primary": "n2", "group": "cluster"}},
		"Node n3 finished the resync of volume vms, and copied 64 MiB in 1m31s.": {Event: "resync-end", Node: "n3", Volume: "vms",
			Took: 90700 * time.Millisecond, Details: details{"bytes": "67108864"}},
		"Requests for volume vms on n1 are not served: the volume is full. Next step: delete images.": {Event: "guests-wait",
			Node: "n1", Volume: "vms", Details: details{"reason": "the volume is full", "next": "delete images"}},
		"Snapshot [{volume}] of vms:a.raw was taken (left out 3).": {Event: "snapshot-made", Volume: "vms",
			Details: details{"snapshot": "[{volume}]", "image": "a.raw", "left_out": "3"}},
		"Volume vms: node n1 steps down (node n2, took 2s): no link.": {Event: "unknown", Node: "n1", Volume: "vms", Peer: "n2",
			Took: 2 * time.Second, Text: "this node steps down", Details: details{"err": "no link"}},
		"log.limit is low.": {Event: "unknown", Text: "log.limit is low"},
		"Connection lost.":  {Event: "peer-down", Text: "connection lost"},
	} {
		if got := e.Sentence(); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}

// Goal: every wording belongs to an event.
func TestWordings(t *testing.T) {
	events := table()
	for _, w := range wordings() {
		if _, known := events[w.event]; !known {
			t.Errorf("there is no event %s", w.event)
		}
	}
}
