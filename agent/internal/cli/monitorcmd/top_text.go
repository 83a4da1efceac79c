package monitorcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/load"
	"trinas/replica"
)

// TopView is how trinas top shows a sample.
type TopView struct {
	Order  topOrder
	images bool // a row for each image instead of each guest
}

// Text is the output of --once.
func (v TopView) Text(top control.Top) string {
	return strings.Join(slices.Concat(topSummary(top), []string{""}, v.table(top, 0)), "\n") + "\n"
}

// topSummary has the cluster's totals, the nodes that are missing from them, and why requests wait.
func topSummary(top control.Top) []string {
	side := func(what string, perSec, bytesPerSec, ms float64) string {
		if perSec == 0 {
			return "no " + what
		}
		return fmt.Sprintf("%s %s/s, %s, %s", what, base.IOPSText(perSec), base.RateText(bytesPerSec), base.MillisecondsText(ms))
	}
	t := top.Total
	lines := []string{side("reads", t.ReadsPerSec, t.ReadBytesPerSec, t.ReadMs) + "   " +
		side("writes", t.WritesPerSec, t.WriteBytesPerSec, t.WriteMs)}
	if t.WaitingRequests > 0 {
		lines = append(lines, fmt.Sprintf("waiting requests: %d, the oldest for %s", t.WaitingRequests, waitText(t.OldestWaitSec)))
	}
	for _, w := range top.Waits {
		what := "requests wait"
		if w.Refused {
			what = "writes are refused"
		}
		lines = append(lines, fmt.Sprintf("volume %s on %s: %s: %s", w.Volume, w.Node, what, w.Reason))
	}
	lines = append(lines, queuedLines(top.Queued)...)
	for _, n := range top.Incomplete {
		lines = append(lines, n.Reason)
	}
	return lines
}

// queuedLines has a line for each volume and reason. It names the file that has waited longest.
func queuedLines(queued []replica.QueuedRequests) (lines []string) {
	reasons := map[string]string{
		"log":      "the disks or the network are saturated",
		"share":    "a busy image has used up its share",
		"merge":    "the merge of a deleted snapshot has to catch up",
		"repair":   "a damaged extent is being repaired",
		"space":    "the volume is waiting for free space",
		"replica":  "a replica is catching up",
		"discards": "earlier discards are still being freed",
		"disk":     "the volume's disks are still writing earlier data",
		"snapshot": "a restore point or a mirror's copy is being taken of several volumes",
	}
	for len(queued) > 0 {
		oldest, files := queued[0], 0
		var others []replica.QueuedRequests
		for _, q := range queued {
			if q.Volume != oldest.Volume || q.Reason != oldest.Reason {
				others = append(others, q)
			} else if files++; q.OldestSec > oldest.OldestSec {
				oldest = q
			}
		}
		what := cmp.Or(string(oldest.Path), "the volume")
		if files > 1 {
			what += fmt.Sprintf(" and %d more", files-1)
		}
		lines = append(lines, fmt.Sprintf("volume %s: writes to %s are queued: %s", oldest.Volume, what, cmp.Or(reasons[oldest.Reason], oldest.Reason)))
		queued = others
	}
	return lines
}

// table returns the heading and the rows. If they are wider than width, reads and writes share
// their columns, and then long names are shortened. A width of 0 is unlimited.
func (v TopView) table(top control.Top, width int) []string {
	if len(top.Guests) == 0 {
		return []string{fmt.Sprintf("No I/O in the last %s.", time.Duration(top.IntervalSec*float64(time.Second)))}
	}
	const labels = 3 // columns that are not numbers
	cells := v.cells(top, splitColumns)
	lines := alignColumns(cells, labels)
	excess := func() int { return utf8.RuneCountInString(lines[0]) - width }
	if width == 0 || excess() <= 0 {
		return lines
	}
	cells = v.cells(top, combinedColumns)
	if lines = alignColumns(cells, labels); excess() > 0 {
		name := 1
		if v.images {
			name = 0
		}
		shorten(cells, name, excess())
	}
	return alignColumns(cells, labels)
}

// ioColumns returns the headings of the rate and latency columns, and their cells for io.
type ioColumns func(io load.IO) (headings, cells []string)

func splitColumns(io load.IO) (headings, cells []string) {
	return []string{"READS/S", "WRITES/S", "READ", "WRITE", "READ LAT", "WRITE LAT"}, []string{
		base.IOPSText(io.ReadsPerSec), base.IOPSText(io.WritesPerSec),
		ifBusy(io.ReadsPerSec, base.RateText(io.ReadBytesPerSec)), ifBusy(io.WritesPerSec, base.RateText(io.WriteBytesPerSec)),
		ifBusy(io.ReadsPerSec, base.MillisecondsText(io.ReadMs)), ifBusy(io.WritesPerSec, base.MillisecondsText(io.WriteMs))}
}

func combinedColumns(io load.IO) (headings, cells []string) {
	return []string{"IOPS", "THROUGHPUT", "LATENCY"}, []string{
		base.IOPSText(io.IOPS()), ifBusy(io.IOPS(), base.RateText(io.BytesPerSec())), ifBusy(io.IOPS(), base.MillisecondsText(io.LatencyMs()))}
}

func (v TopView) cells(top control.Top, columns ioColumns) [][]string {
	headings, _ := columns(load.IO{})
	row := func(first, second string, g control.TopGuest) []string {
		_, cells := columns(g.IO)
		return slices.Concat([]string{first, second, g.Node}, cells, waitCells(g.IO))
	}
	if v.images {
		out := [][]string{slices.Concat([]string{"IMAGE", "NAME", "NODE"}, headings, []string{"WAITING", "OLDEST"})}
		for _, i := range top.Images {
			out = append(out, row(strings.TrimPrefix(i.Volume+":"+string(i.Path), ":"), base.OrNone(i.Name), i.TopGuest))
		}
		return out
	}
	out := [][]string{slices.Concat([]string{"GUEST", "NAME", "NODE"}, headings, []string{"WAITING", "OLDEST"})}
	for _, g := range top.Guests {
		if g.VMID == 0 {
			out = append(out, row("-", load.OtherFiles, g))
		} else {
			out = append(out, row(strconv.Itoa(g.VMID), base.OrNone(g.Name), g))
		}
	}
	return out
}

// waitCells are the columns WAITING and OLDEST.
func waitCells(io load.IO) []string {
	if io.WaitingRequests == 0 {
		return []string{"0", "-"}
	}
	return []string{strconv.Itoa(io.WaitingRequests), waitText(io.OldestWaitSec)}
}

func waitText(sec float64) string { return (time.Duration(sec) * time.Second).String() }

func ifBusy(perSec float64, cell string) string {
	if perSec == 0 {
		return "-"
	}
	return cell
}

// alignColumns joins the cells of each row. The first left columns are aligned to the left, and the
// others to the right.
func alignColumns(rows [][]string, left int) []string {
	lines := make([]string, len(rows))
	for column := range rows[0] {
		width, gap := columnWidth(rows, column), "  "
		if column < left {
			width = -width
		}
		if column == 0 {
			gap = ""
		}
		for i, row := range rows {
			lines[i] += fmt.Sprintf("%s%*s", gap, width, row[column])
		}
	}
	return lines
}

func columnWidth(rows [][]string, column int) (width int) {
	for _, row := range rows {
		width = max(width, utf8.RuneCountInString(row[column]))
	}
	return width
}

// shorten narrows a column by up to excess characters. It keeps the ends of the cells, where the
// names of images and of numbered guests differ.
func shorten(rows [][]string, column, excess int) {
	const least = 10
	width := max(least, columnWidth(rows, column)-excess)
	for _, row := range rows {
		if cell := []rune(row[column]); len(cell) > width {
			row[column] = "…" + string(cell[len(cell)-width+1:])
		}
	}
}
