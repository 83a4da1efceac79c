package base

import (
	"fmt"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

// This file has what the tables of volumes, nodes and load say about pools.

// PoolColumn says whether a table ends with a column for pools. Tables are a released interface, so
// that column appears only where named pools are in use.
type PoolColumn bool

// Cell returns the text to append to a row.
func (shown PoolColumn) Cell(content string) string {
	if !shown {
		return ""
	}
	return "\t" + OrNone(content)
}

// PoolColumnOf shows the column if one of the volumes is in a named pool, or is leaving one.
func PoolColumnOf(volumes ...replica.VolumeStatus) PoolColumn {
	return PoolColumn(slices.ContainsFunc(volumes, func(v replica.VolumeStatus) bool {
		return v.Pool() != replica.DefaultPool || slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Pool != "" })
	}))
}

// VolumePoolText names a volume's pool, and counts the replicas that have yet to move there.
func VolumePoolText(v replica.VolumeStatus) string {
	moving := 0
	for _, r := range v.Replicas {
		if r.PoolMove != nil {
			moving++
		}
	}
	if moving == 0 {
		return v.Pool()
	}
	return fmt.Sprintf("%s (%d to move)", v.Pool(), moving)
}

// PoolMoveLines has a line for each replica that is moving to another pool.
func PoolMoveLines(w *term.Table, v replica.VolumeStatus) {
	for _, r := range v.Replicas {
		m := r.PoolMove
		if m == nil {
			continue
		}
		var details []string
		if m.TotalBytes > 0 {
			details = append(details, fmt.Sprintf("%.1f%% of %s", Percent(m.DoneBytes, m.TotalBytes), text.Bytes(m.TotalBytes)))
		}
		switch {
		case m.Failure != "":
			details = append(details, "the last attempt has failed: "+m.Failure)
		case m.Waits != "":
			details = append(details, "it waits: "+m.Waits)
		case m.TotalBytes == 0:
			details = append(details, "it has not begun")
		}
		w.Printf("\n%s on %s moves from pool %s to %s: %s\n", v.Name, r.Node, v.PoolOf(r), m.To, strings.Join(details, "; "))
	}
}

// NodePoolsText lists a node's pools, and marks those that accept no data.
func NodePoolsText(n replica.NodeStatus) string {
	var names []string
	for _, p := range n.PoolList() {
		switch {
		case p.Unavailable != "":
			p.Name += " (unavailable)"
		case p.Lack != "":
			p.Name += " (full)"
		}
		names = append(names, p.Name)
	}
	return strings.Join(names, ",")
}

// PoolLoadLines has a line for each named pool of each node.
func PoolLoadLines(w *term.Table, nodes []control.NodeLoad) {
	header := "\nPOOL\tNODE\tCAPACITY\tDISK\tBUSY\tREADS\t\tLATENCY\tWRITES\t\tLATENCY\n"
	side := func(perSec, bytesPerSec, ms float64) string {
		if perSec == 0 {
			return "-\t-\t-"
		}
		return fmt.Sprintf("%s/s\t%s\t%s", IOPSText(perSec), RateText(bytesPerSec), MillisecondsText(ms))
	}
	for _, n := range nodes {
		if n.Load == nil {
			continue
		}
		for _, p := range n.Load.Pools {
			capacity, disk := AmountText(p.Capacity), strings.Repeat("-\t", 7)+"-"
			if p.Unavailable {
				capacity = "unavailable"
			}
			if d := p.Disk; d != nil {
				disk = strings.Join([]string{d.Device, PercentText(d.UtilPercent),
					side(d.ReadsPerSec, d.ReadBytesPerSec, d.ReadMs), side(d.WritesPerSec, d.WriteBytesPerSec, d.WriteMs)}, "\t")
			}
			w.Printf("%s%s\t%s\t%s\t%s\n", header, p.Name, n.Node, capacity, disk)
			header = ""
		}
	}
}
