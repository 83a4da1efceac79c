package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"text/tabwriter"
	"time"

	"trinas/test/soak/trend"
)

// reportWaits prints the guests' longest I/O wait for each kind of fault.
func (s *soak) reportWaits() {
	table := tabwriter.NewWriter(s.progress, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "\nFAULT\tTIMES\tLONGEST I/O WAIT")
	for _, kind := range allKinds {
		times, longest := 0, time.Duration(0)
		for _, f := range s.faults {
			if f.kind == kind {
				times, longest = times+1, max(longest, f.wait)
			}
		}
		if times > 0 {
			fmt.Fprintf(table, "%s\t%d\t%.1f s\n", kind, times, longest.Seconds())
		}
	}
	fmt.Fprintf(table, "outside of faults\t\t%.1f s\n", s.calmWait.Seconds())
	table.Flush()
}

// judgeTrends prints the verdicts on the time of the faults, and returns an error for each leak.
func (s *soak) judgeTrends() (err error) {
	if s.faultsTo-s.faultsFrom < trend.MinSpan+time.Minute {
		fmt.Fprintf(s.progress, "\nLeaks were not judged: that needs a complete run of more than %s.\n", trend.MinSpan+time.Minute)
		return nil
	}
	table := tabwriter.NewWriter(s.progress, 0, 0, 2, ' ', 0)
	defer table.Flush()
	fmt.Fprintln(table, "\nRESOURCE\tNODE\tMINUTES\tUNEXPLAINED FLOOR IN QUARTERS 2 TO 4\tVERDICT")
	for _, res := range resources {
		for i, n := range s.lab.Nodes {
			judged, leaks := res.judge(table, n.Name, s.recorder.readings[n.Name], s.faultsFrom, s.faultsTo)
			if err = errors.Join(err, leaks); !judged && i == spared {
				err = errors.Join(err, fmt.Errorf("%s of %s: too many samples are missing", res.name, n.Name))
			}
		}
	}
	return err
}

// judge prints a row for each life of a node's resource, and returns an error for each leak. judged is false if no life
// is long enough.
func (res resource) judge(table io.Writer, node string, readings []reading, from, to time.Duration) (judged bool, err error) {
	results := trend.Judge(res.series(readings, from, to), res.tolerance)
	if len(results) == 0 {
		fmt.Fprintf(table, "%s\t%s\t\t\tno life is long enough\n", res.name, node)
	}
	for _, r := range results {
		verdict, where := "steady", ""
		if r.Leaks && res.growingParts != nil {
			parts := res.growingParts(readings, r)
			verdict, where = "rises, but no part of it twice", " in "+strings.Join(parts, ", ")
			r.Leaks = len(parts) > 0
		}
		if r.Leaks {
			verdict = "GROWS"
			err = errors.Join(err, fmt.Errorf("%s of %s grows with age: %.1f%s; see resources.svg", res.name, node, r.Floors, where))
		}
		fmt.Fprintf(table, "%s\t%s\t%.0f-%.0f\t%.1f\t%s\n", res.name, node, r.From.Minutes(), r.To.Minutes(), r.Floors, verdict)
	}
	return len(results) > 0, err
}

// saveSamples writes the samples as a table and as a chart.
func (s *soak) saveSamples() error {
	end := s.elapsed()
	table := bytes.NewBufferString("resource\tnode\tseconds\tlife\tvalue\texplained\n")
	for _, res := range resources {
		for _, n := range s.lab.Nodes {
			for _, sample := range res.series(s.recorder.readings[n.Name], 0, end) {
				fmt.Fprintf(table, "%s\t%s\t%.0f\t%d\t%.2f\t%.2f\n", res.name, n.Name, sample.At.Seconds(), sample.Life, sample.Value, sample.Explained)
			}
		}
	}
	return errors.Join(s.save("samples.tsv", table.Bytes()), s.save("resources.svg", s.chart(end)))
}

// saveAgents keeps each agent's log, and the state of those that answer.
func (s *soak) saveAgents() (err error) {
	for _, n := range s.lab.Nodes {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		for suffix, profile := range map[string]string{".goroutines": "goroutine?debug=1", ".heap": "heap"} {
			if dump, failure := n.Pprof(ctx, profile); failure == nil {
				err = errors.Join(err, s.save(n.Name+suffix, dump))
			}
		}
		if status, failure := n.CLI(ctx, "status", "--json"); failure == nil {
			err = errors.Join(err, s.save(n.Name+".status", status))
		}
		cancel()
		if log, failure := os.ReadFile(n.LogFile()); failure == nil {
			err = errors.Join(err, s.save(n.Name+".log", log))
		}
	}
	return err
}

func (s *soak) save(name string, content []byte) error {
	return os.WriteFile(filepath.Join(s.out, name), content, 0o644)
}
