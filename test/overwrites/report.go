package main

import (
	"fmt"
	"io"
	"text/tabwriter"
)

func scenarios() []scenario {
	return []scenario{
		{name: "trimmed", discards: true},
		{name: "untrimmed"},
		{name: "full", full: true},
		{name: "points", discards: true, points: true},
	}
}

// report prints a row for each scenario and workload. README.md explains the columns.
func report(to io.Writer, trace []event) error {
	w := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "\t\t\tONCE TODAY\t\tOVER-\tOF THE OVERWRITTEN\t\t\tBYTES PER BYTE\t\t\tMERGE")
	fmt.Fprintln(w, "DISK\tWORKLOAD\tMiB\tMODEL\tAGENT\tWRITTEN\t64K 256K 1M\tTWIN\tREFLINK\tTODAY\tTWIN\tREFLINK\tCOPY\tCLONE\tAGENT")
	for _, s := range scenarios() {
		for _, t := range analyse(trace, s) {
			agentOnce, mergeCopy, mergeClone, agentMerged := "-", "-", "-", "-"
			if s.discards && s.points == t.agentPoints {
				agentOnce = percent(t.agentOnce, t.written)
			}
			if s.points {
				mergeCopy, mergeClone = ratio(t.layer, t.written), ratio(t.layer-t.layerCloned, t.written)
				if t.agentPoints {
					agentMerged = ratio(t.agentMerged, t.written)
				}
			}
			fmt.Fprintf(w, "%s\t%s\t%d\t%s\t%s\t%s\t", s.name, t.workload, t.written/mib,
				percent(t.today.once, t.written), agentOnce, percent(t.overwritten, t.written))
			fmt.Fprintf(w, "%s %s %s\t%s\t%s\t", percent(t.bySize[0], t.overwritten), percent(t.bySize[1], t.overwritten),
				percent(t.bySize[2], t.overwritten), percent(t.twin.overwritten, t.overwritten), percent(t.reflink.overwritten, t.overwritten))
			for _, d := range []design{t.today, t.twin, t.reflink} {
				fmt.Fprintf(w, "%s\t", ratio(2*t.written-d.once, t.written))
			}
			fmt.Fprintf(w, "%s\t%s\t%s\n", mergeCopy, mergeClone, agentMerged)
		}
	}
	return w.Flush()
}

func percent(part, whole int64) string {
	return fmt.Sprintf("%.0f%%", 100*float64(part)/float64(max(whole, 1)))
}

func ratio(part, whole int64) string {
	return fmt.Sprintf("%.2f", float64(part)/float64(max(whole, 1)))
}
