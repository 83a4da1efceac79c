package monitor

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"trinas/agent/load"
	"trinas/replica"
)

// Goal: every node whose I/O is not fully known is named, with the cause. The guests of an older
// agent are taken from its load report, and an overdue sample does not pass as current.
func TestTop_IncompleteNodes(t *testing.T) {
	image := load.Image{Volume: "vms", Path: "images/100/a.raw", Reads: load.Latency{PerSec: 10, P50Ms: 2}}
	released := &load.Report{Guests: []load.Guest{{VMID: 100, Name: "web", Images: []load.Image{image, image}}}}
	decode := func(reply string) (s ioSample) {
		if err := json.Unmarshal([]byte(reply), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	top := mergeSamples([]nodeSample{
		readSample("n1", decode(`{"images":[{"volume":"vms","path":"images/7/a.raw","waiting_requests":3,"oldest_wait_sec":4}]}`), nil, nil),
		readSample("n2", ioSample{}, &replica.DeclinedError{Node: "n2", Text: "unknown topic"}, released),
		readSample("n3", ioSample{}, fmt.Errorf("node n3: %w", replica.ErrNotConnected), nil),
		readSample("n4", ioSample{}, context.DeadlineExceeded, released),
		readSample("n5", decode(`{"stale":60000000000,"images":[{"volume":"vms","path":"x","waiting_requests":1}]}`), nil, nil),
		readSample("n6", ioSample{}, &replica.DeclinedError{Node: "n6", Text: "not ready"}, nil),
	})
	want := []string{"n2 runs an older version", "n3 is unreachable", "n4 does not answer", "n5 has taken no sample for 1m0s", "n6: not ready"}
	if len(top.Incomplete) != len(want) || len(top.Guests) != 2 || len(top.Images) != 3 {
		t.Fatalf("%+v", top)
	}
	for i, n := range top.Incomplete {
		if !strings.Contains(n.Reason, want[i]) {
			t.Errorf("%s: %q, want %q", n.Node, n.Reason, want[i])
		}
	}
	stalled, old := top.Guests[0], top.Guests[1]
	if stalled.VMID != 7 || top.Total.WaitingRequests != 3 || old.Name != "web" || old.Node != "n2" || old.ReadsPerSec != 20 || old.ReadMs != 2 {
		t.Errorf("%+v", top)
	}
}
