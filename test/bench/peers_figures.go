package main

import (
	"fmt"
	"io"
	"text/tabwriter"
)

// peerRow holds each system's median run of one pattern: trinas, Ceph, and the builds of -against.
type peerRow struct {
	Pattern      string       `json:"pattern"`
	RequestBytes int          `json:"request_bytes"`
	Goal         float64      `json:"goal"` // our speed over Ceph's, at least; 0: none
	Results      []peerResult `json:"results"`
}

// peerResult is one run. Processor time and written bytes are those of the whole machine, from the
// start of the run until the background writes have ended.
type peerResult struct {
	System           string  `json:"system"`
	PerSecond        float64 `json:"requests_per_second"`
	SettledPerSecond float64 `json:"settled_requests_per_second"` // with the time of the background writes
	P99Millis        float64 `json:"p99_ms"`
	CPUMicros        float64 `json:"cpu_microseconds_per_request"`
	DiskFactor       float64 `json:"disk_bytes_per_request_byte"`
	ResidentBytes    int64   `json:"resident_bytes"`

	// Of all rounds, in the median run only.
	Settled spread `json:"settled_rounds"`
	P99     spread `json:"p99_rounds"`
}

func (r peerRow) ours() peerResult { return r.Results[0] }
func (r peerRow) ceph() peerResult { return r.Results[1] }

func (f *figures) printPeers(out io.Writer) {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	if len(f.Peers) > 0 {
		fmt.Fprintln(w, "\npattern\tsystem\tIOPS\tover Ceph\tgoal\tsettled\tover Ceph\tp99 ms\tCPU µs\tdisk bytes per byte\tRSS MiB")
	}
	for _, row := range f.Peers {
		name, goal := row.Pattern, goalText(row.Goal)
		for _, r := range row.Results {
			fmt.Fprintf(w, "%s\t%s\t%.0f\t%.2f\t%s\t%s\t%.2f\t%s\t%.0f\t%.1f\t%d\n", name, r.System, r.PerSecond, r.PerSecond/row.ceph().PerSecond, goal,
				r.Settled, r.Settled.Median/row.ceph().Settled.Median, r.P99, r.CPUMicros, r.DiskFactor, r.ResidentBytes>>20)
			name, goal = "", ""
		}
	}
	if len(f.Fairness) > 0 {
		fmt.Fprintf(w, "\nbusy guest\tsystem\tquiet p99 ms\tbeside\tratio (at most %d)\tquiet IOPS\tbeside\tbusy IOPS\tbeside\tratio (at least %.1f)\n", fairP99Goal, fairBusyGoal)
	}
	for _, r := range f.Fairness {
		fmt.Fprintf(w, "%s\t%s\t%.2f\t%s\t%.1f\t%.0f\t%.0f\t%.0f\t%.0f\t%.2f\n", r.Busy, r.System, r.QuietP99Alone, r.P99Beside, r.p99Ratio(),
			r.QuietAlone, r.QuietBeside, r.BusyAlone, r.BusyBeside, r.busyRatio())
	}
	w.Flush()
	if len(f.Limits) > 0 {
		printTrials(out, f.Limits)
	}
}
