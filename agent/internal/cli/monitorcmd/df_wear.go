package monitorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/load"
	"trinas/replica/text"
)

// dailyAfter is the shortest period that is extrapolated to a day.
const dailyAfter = time.Hour

// clusterWear is the output of trinas df --wear.
type clusterWear struct {
	Disks      []nodeWear        `json:"disks"`
	Incomplete []control.TopNode `json:"incomplete"` // the nodes whose disks are missing or out of date
}

type nodeWear struct {
	Node string `json:"node"`
	load.DiskWear
}

func (c *Commands) showWear(ctx context.Context) error {
	l, err := c.Client().Load(ctx, 0)
	if err != nil {
		return err
	}
	wear, err := wearOf(l)
	if err != nil {
		return err
	}
	return c.Print(term.Show(wear, wearText))
}

// wearOf collects the disks from the nodes' load reports.
func wearOf(l control.Load) (clusterWear, error) {
	out := clusterWear{Disks: []nodeWear{}, Incomplete: []control.TopNode{}}
	for _, n := range l.Nodes {
		gap := ""
		switch {
		case n.Load == nil:
			gap = "has sent no statistics: its disks are missing"
		case n.Load.Wear == nil && n.Self: // it also drops the field from the reports of the others
			return out, errors.New("the agent does not count the writes to its disks: upgrade trinas on this node")
		case n.Load.Wear == nil:
			gap = "runs an older version of trinas: its disks are missing"
		case !n.Answers && len(n.Load.Wear) > 0:
			gap = "does not answer: its last values are shown"
		}
		if gap != "" {
			out.Incomplete = append(out.Incomplete, control.TopNode{Node: n.Node, Reason: n.Node + " " + gap})
		}
		if n.Load != nil {
			for _, d := range n.Load.Wear {
				out.Disks = append(out.Disks, nodeWear{n.Node, d})
			}
		}
	}
	if len(out.Disks) == 0 {
		return out, errors.New("this node has no statistics of any disk: ask a node that stores data, or try again if its agent has just started")
	}
	return out, nil
}

func wearText(wear clusterWear) string {
	w := term.NewTable("NODE", "DISK", "POOLS", "LOG", "PERIOD", "GUEST WRITES", "DISK WRITES", "RATIO", "PER DAY")
	unknown := false
	for _, d := range wear.Disks {
		period := time.Duration(d.PeriodSec) * time.Second
		log, written, ratio, daily := "-", "?", "-", "-"
		if d.Log {
			log = "yes"
		}
		if d.DiskBytes == nil {
			unknown = true
		} else {
			written = text.Bytes(*d.DiskBytes)
			if d.GuestBytes > 0 {
				ratio = fmt.Sprintf("%.1f", float64(*d.DiskBytes)/float64(d.GuestBytes))
			}
			if period >= dailyAfter {
				daily = text.Bytes(uint64(float64(*d.DiskBytes) * 24 / period.Hours()))
			}
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", d.Node, cmp.Or(d.Device, "?"), base.OrNone(strings.Join(d.Pools, ",")), log,
			periodText(period), text.Bytes(d.GuestBytes), written, ratio, daily)
	}
	w.Printf("\nDISK WRITES is the kernel's count for the whole disk, including its other users.\n")
	if unknown {
		w.Printf("A disk is unknown (?) on ZFS, and for a pool that is not mounted or whose path is a symbolic link.\n")
	}
	for _, n := range wear.Incomplete {
		w.Printf("%s\n", n.Reason)
	}
	return w.String()
}

func periodText(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%.1f days", d.Hours()/24)
	case d >= time.Hour:
		return fmt.Sprintf("%.1f hours", d.Hours())
	}
	return d.String()
}
