package main

import (
	"bytes"
	"io"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"time"

	"trinas/test/lab"
)

// Goal: goroutines are counted by their own function, and not by the wrapper that has started them.
func TestCountGoroutines(t *testing.T) {
	const parked = 3
	var started, ended sync.WaitGroup
	release := make(chan struct{})
	defer ended.Wait()
	defer close(release)
	started.Add(parked)
	for range parked {
		ended.Go(func() {
			started.Done()
			<-release
		})
	}
	started.Wait()
	var dump bytes.Buffer
	if err := pprof.Lookup("goroutine").WriteTo(&dump, 0); err != nil {
		t.Fatal(err)
	}
	counts, err := countGoroutines(dump.Bytes())
	if err != nil || counts["trinas/test/soak.TestCountGoroutines.func1"] != parked {
		t.Errorf("the counts are %v, with the error %v", counts, err)
	}
}

// Goal: a leak of goroutines is found and named, also if it is spread over several functions, or if the node takes over
// work meanwhile. Two takeovers alone are no leak.
func TestJudgeTrends_Goroutines(t *testing.T) {
	const length = 48 * time.Minute
	takeovers := func(quarter float64) map[string]float64 {
		return map[string]float64{"serveMirror": 9 * float64(min(int(quarter)/2, 1)), "serveGuest": 13 * float64(int(quarter)/3)}
	}
	for _, c := range []struct {
		name   string
		counts func(quarter float64) map[string]float64
		want   string // in the error
	}{
		{"two takeovers", takeovers, ""},
		{"a leak in three functions", func(quarter float64) map[string]float64 {
			return map[string]float64{"read": 3 * quarter, "watch": 3 * quarter, "write": 3 * quarter}
		}, "read, watch, write"},
		{"a leak beside takeovers", func(quarter float64) map[string]float64 {
			counts := takeovers(quarter)
			counts["read"] = 2 * quarter
			return counts
		}, " in read;"},
	} {
		var readings []reading
		for at := time.Duration(0); at < length; at += sampleInterval {
			readings = append(readings, reading{at: at, goroutinesByFunction: c.counts(4 * float64(at) / float64(length))})
		}
		s := &soak{progress: io.Discard, faultsTo: length, lab: &lab.Lab{Nodes: []*lab.Node{{Host: &lab.Host{Name: "n1"}}}},
			recorder: &recorder{readings: map[string][]reading{"n1": readings}}}
		if err := s.judgeTrends(); (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.want)
		}
	}
}
