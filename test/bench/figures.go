package main

import (
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"golang.org/x/sys/unix"
)

// figures is everything that a run has measured.
type figures struct {
	Date       string  `json:"date"`
	Machine    string  `json:"machine"`
	ImageBytes int64   `json:"image_bytes"`
	Seconds    float64 `json:"seconds"` // of each run
	Rounds     int     `json:"rounds"`
	Long       []trial `json:"long"`
	Shrink     int64   `json:"shrink,omitempty"` // the divisor of the scale part's sizes; 0 in the other parts

	Peers    []peerRow     `json:"peers,omitempty"` // beside Ceph
	Fairness []fairnessRow `json:"fairness,omitempty"`
	Limits   []trial       `json:"limits,omitempty"`
}

// goalText is a goal, or a dash.
func goalText(goal float64) string {
	if goal == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f", goal)
}

func (f *figures) print(out io.Writer) {
	if f.Shrink > 0 {
		fmt.Fprintf(out, "\n%s, %s; medians of %d rounds, sizes divided by %d\n", f.Date, f.Machine, f.Rounds, f.Shrink)
		printTrials(out, f.Long)
		return
	}
	fmt.Fprintf(out, "\n%s, %s; %d x %g s each, medians\n", f.Date, f.Machine, f.Rounds, f.Seconds)
	if len(f.Long) > 0 {
		printTrials(out, f.Long)
	}
	f.printPeers(out)
	fmt.Fprintln(out)
}

// describeMachine: processor, number of them, kernel.
func describeMachine() string {
	model := runtime.GOARCH
	if b, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		for line := range strings.Lines(string(b)) {
			if name, value, ok := strings.Cut(line, ":"); ok && strings.TrimSpace(name) == "model name" {
				model = strings.TrimSpace(value)
				break
			}
		}
	}
	kernel := "?"
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		kernel = unix.ByteSliceToString(u.Release[:])
	}
	return fmt.Sprintf("%d x %s, Linux %s", runtime.NumCPU(), model, kernel)
}
