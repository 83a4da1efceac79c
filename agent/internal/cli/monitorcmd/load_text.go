package monitorcmd

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/load"
	"trinas/replica/text"
)

// sparkCells is the width of a sparkline.
const sparkCells = 12

// LoadText is what trinas load shows: a line for each node, below it sparklines where there is a history,
// what is wrong with nodes, their named pools, and the volumes' capacity.
func LoadText(l control.Load) string {
	w := term.NewTable("NODE", "I/O DELAY", "CPU", "LOAD AVERAGE", "MEMORY", "CAPACITY", "NETWORK IN", "OUT", "LOG DISK", "LOG WRITES", "I/O PRESSURE", "SWAP", "HEALTH", "FIGURES")
	for _, n := range l.Nodes {
		w.Printf("%s\t%s\t%s\t%s\n", n.Node, nodeStats(n.Load), base.HealthText(n.Health), ageText(n))
		if n.History != nil && len(n.History.Time) > 1 {
			w.Printf("\t%s\t\t\t\n", nodeSparks(n))
		}
	}
	for _, n := range l.Nodes {
		fmt.Fprint(w, base.TroubleText(n.Node, n.Health, n.HealthReason))
	}
	base.PoolLoadLines(w, l.Nodes)
	if len(l.Volumes) > 0 {
		fmt.Fprintln(w)
		fmt.Fprintln(w, "VOLUME\tPRIMARY\tUSED\tFREE")
	}
	for _, v := range l.Volumes {
		free := text.Bytes(v.FreeBytes)
		if v.Primary == "" {
			free = "-"
		}
		w.Printf("%s\t%s\t%s\t%s\n", v.Volume, base.OrNone(v.Primary), base.UsedText(v.UsedBytes, v.SizeUnknown), free)
	}
	return w.String()
}

// nodeStats are a node's columns from I/O DELAY to SWAP; nil: none are known.
func nodeStats(r *load.Report) string {
	if r == nil {
		return strings.Repeat("-\t", 10) + "-"
	}
	disk, writes, pressure, swap := "-", "-", "-", "-"
	if r.LogDisk != nil {
		disk = base.PercentText(r.LogDisk.UtilPercent)
	}
	if r.LogWrites != nil && r.LogWrites.PerSec > 0 {
		writes = base.MillisecondsText(r.LogWrites.P99Ms)
	}
	if r.Pressure != nil {
		pressure = base.PercentText(r.Pressure.IOSomePercent)
	}
	if r.Swap.TotalBytes > 0 {
		swap = base.AmountText(r.Swap)
	}
	return strings.Join([]string{
		base.PercentText(r.IODelayPercent), base.PercentText(r.CPUPercent),
		fmt.Sprintf("%.2f %.2f %.2f", r.LoadAverage[0], r.LoadAverage[1], r.LoadAverage[2]),
		base.AmountText(r.Memory), base.AmountText(r.Capacity), base.RateText(r.Network.In), base.RateText(r.Network.Out),
		disk, writes, pressure, swap,
	}, "\t")
}

// nodeSparks are a node's sparklines, in the columns of nodeStats. Shares are of 100 %, the load average of the
// processors, all else of its own highest.
func nodeSparks(n control.NodeLoad) string {
	spark := func(column string, full float64) string { return sparkline(n.History.Values[column], full) }
	cores := 1.0
	if n.Load != nil {
		cores = float64(n.Load.Cores)
	}
	return strings.Join([]string{
		spark(load.IODelayPercent, 100), spark(load.CPUPercent, 100), spark(load.LoadAverage, cores),
		spark(load.MemoryPercent, 100), spark(load.CapacityPercent, 100),
		spark(load.NetworkInBytesPerSec, 1), spark(load.NetworkOutBytesPerSec, 1),
		spark(load.LogDiskUtilPercent, 100), spark(load.LogWriteP99Ms, 1), spark(load.IOPressurePercent, 100),
	}, "\t")
}

// sparkline draws values in sparkCells cells, each the highest of its part, on a scale from 0 to full, or to the
// highest of all where that is more. Where nothing is known there is a blank.
func sparkline(values load.Values, full float64) string {
	const marks = "▁▂▃▄▅▆▇█"
	bars := []rune(marks)
	cells := make([]float64, min(sparkCells, len(values)))
	for i := range cells {
		cells[i] = math.NaN()
		for _, v := range values[i*len(values)/len(cells) : (i+1)*len(values)/len(cells)] {
			if v := float64(v); !(v <= cells[i]) { // also when the cell is still NaN
				if !math.IsNaN(v) {
					cells[i] = v
				}
			}
		}
		if cells[i] > full {
			full = cells[i]
		}
	}
	var b strings.Builder
	for _, v := range cells {
		if math.IsNaN(v) {
			b.WriteByte(' ')
			continue
		}
		b.WriteRune(bars[min(len(bars)-1, int(v/full*float64(len(bars))))])
	}
	return b.String()
}

// GuestText is what trinas load --guests shows: a line for each guest, and one for each image. The
// images that have waited longest come first.
func GuestText(l control.Load) string {
	w := term.NewTable()
	type row struct {
		guest, node string
		load.Image
	}
	var images, files []row
	var notes strings.Builder
	guests := 0
	for _, n := range l.Nodes {
		if n.Load == nil {
			fmt.Fprintf(&notes, "%s has reported no load: its guests are missing.\n", n.Node)
			continue
		}
		if !n.Answers {
			fmt.Fprintf(&notes, "%s does not answer: its last values are shown.\n", n.Node)
		}
		for _, g := range n.Load.Guests {
			if guests == 0 {
				fmt.Fprintln(w, "GUEST\tNAME\tNODE\tCPU\tMEMORY\tNETWORK IN\tOUT\tFIGURES")
			}
			guests++
			w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", fmt.Sprintf("%s/%d", g.Kind, g.VMID), base.OrNone(g.Name), n.Node,
				fmt.Sprintf("%s of %g", base.PercentText(g.CPUPercent), g.Cores), base.AmountText(g.Memory), base.RateText(g.Network.In), base.RateText(g.Network.Out), ageText(n))
			for _, i := range g.Images {
				images = append(images, row{fmt.Sprint(g.VMID), n.Node, i})
			}
		}
		for _, i := range n.Load.Files {
			files = append(files, row{"-", n.Node, i})
		}
	}
	if guests == 0 {
		fmt.Fprint(w, "No guests run on these nodes.\n")
	}
	if images = append(images, files...); len(images) > 0 {
		slices.SortStableFunc(images, func(a, b row) int { return cmp.Compare(b.OldestWaitSec, a.OldestWaitSec) })
		fmt.Fprintln(w)
		fmt.Fprintln(w, "IMAGE\tGUEST\tNODE\tREADS\t\tP50\tP99\tWRITES\t\tP50\tP99\tWAITING\tOLDEST")
		for _, i := range images {
			fmt.Fprintln(w, imageLine(i.guest, i.node, i.Image))
		}
	}
	if notes.Len() > 0 {
		fmt.Fprint(w, "\n", notes.String())
	}
	return w.String()
}

func imageLine(guest, node string, i load.Image) string {
	name := string(i.Path)
	if i.Volume != "" {
		name = i.Volume + ":" + name
	}
	side := func(l load.Latency, bytesPerSec float64) string {
		if l.PerSec == 0 {
			return "-\t-\t-\t-"
		}
		return fmt.Sprintf("%.0f/s\t%s\t%s\t%s", math.Ceil(l.PerSec), base.RateText(bytesPerSec), base.MillisecondsText(l.P50Ms), base.MillisecondsText(l.P99Ms))
	}
	cells := []string{name, guest, node, side(i.Reads, i.ReadBytesPerSec), side(i.Writes, i.WriteBytesPerSec)}
	return strings.Join(append(cells, waitCells(i.IO())...), "\t")
}

// ageText says how old a node's statistics are.
func ageText(n control.NodeLoad) string {
	switch {
	case n.AgeSec == nil && n.Answers:
		return "none yet"
	case n.AgeSec == nil:
		return "none"
	case n.Answers:
		return "now"
	}
	return "no answer for " + (time.Duration(*n.AgeSec) * time.Second).String()
}
