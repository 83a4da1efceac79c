package base

import (
	"fmt"
	"io"
	"strings"
	"time"

	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

const NoVolumes = "No volumes. Create one: trinas volume create NAME\n"

// ReplicaLines is the table of the volumes' replicas.
func ReplicaLines(w *term.Table, volumes ...replica.VolumeStatus) {
	pools := PoolColumnOf(volumes...)
	fmt.Fprintln(w, "VOLUME\tPRIMARY\tUSED\tREPLICA\tROLE\tSTATE\tLAG"+pools.Cell("POOL"))
	for _, v := range volumes {
		volumeLines(w, v, pools)
	}
}

// UsedText returns the cell for a volume's used space.
func UsedText(bytes uint64, unknown bool) string {
	if unknown {
		return "?"
	}
	return text.Bytes(bytes)
}

// volumeLines has a line for each replica; the volume's own columns stand in the first.
func volumeLines(w *term.Table, v replica.VolumeStatus, pools PoolColumn) {
	name, primary, used := v.Name, OrNone(v.Primary), UsedText(v.UsedBytes, v.SizeUnknown)
	if len(v.Replicas) == 0 {
		fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\t-\t-%s\n", name, primary, used, pools.Cell(v.Pool()))
	}
	for _, r := range v.Replicas {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s%s\n", name, primary, used, r.Node, r.Role, r.State, lagText(r), pools.Cell(v.PoolOf(r)))
		name, primary, used = "", "", ""
	}
}

// lagText says how far a replica is behind its primary.
func lagText(r replica.ReplicaStatus) string {
	if s := r.Resync; s != nil && s.TotalBytes > 0 {
		return ResyncText(s)
	}
	lag := text.Bytes(r.LagBytes)
	switch {
	case r.LagEntries == 0, r.State == replica.UpToDate && r.LagBytes == 0:
		return "0"
	case r.LagBytes == 0 && r.LagSec == 0: // an older primary does not always report them
		return "unknown"
	case r.LagSec > 0:
		lag += ", " + (time.Duration(min(r.LagSec, 1e9)) * time.Second).String()
	}
	if r.LagAtLeast {
		return "at least " + lag
	}
	return lag
}

// FreeText is a volume's free space, which only its primary knows.
func FreeText(v replica.VolumeStatus) string {
	if !v.FreeKnown() {
		return "unknown"
	}
	if v.QuotaBytes > 0 {
		return fmt.Sprintf("%s (quota %s)", text.Bytes(v.FreeBytes), text.Bytes(v.QuotaBytes))
	}
	return text.Bytes(v.FreeBytes)
}

// FreeSpaceLine follows the table of replicas, whose columns are a released interface.
func FreeSpaceLine(w io.Writer, volumes ...replica.VolumeStatus) {
	var parts []string
	for _, v := range volumes {
		parts = append(parts, v.Name+" "+FreeText(v))
	}
	if len(parts) > 0 {
		fmt.Fprintf(w, "\nfree space: %s\n", strings.Join(parts, ", "))
	}
}

// ResyncText says how far the copying of a replica is.
func ResyncText(s *replica.ResyncStatus) string {
	done := fmt.Sprintf("%.1f%% of %s", 100*float64(s.DoneBytes)/float64(max(s.TotalBytes, 1)), text.Bytes(s.TotalBytes))
	left := time.Duration(min(s.SecondsLeft, 1e9) * float64(time.Second)).Round(time.Second)
	switch {
	case s.BytesPerSecond > 0:
		return fmt.Sprintf("%s, %s left at %s/s", done, left, text.Bytes(uint64(s.BytesPerSecond)))
	case s.SecondsLeft > 0: // an older agent reports no rate
		return fmt.Sprintf("%s, %s left", done, left)
	}
	return done
}

// MergeLine describes the backlog of a volume's merges.
func MergeLine(volume string, m *replica.MergeStatus) string {
	line := fmt.Sprintf("%s is reclaiming the space of deleted snapshots: %d to go, with %s to move", volume, m.Layers, text.Bytes(m.Bytes))
	if m.Waiting != "" {
		line += "; it waits because " + m.Waiting
	}
	return line
}

// ReplicaSummary counts replicas by state: "3 UpToDate", "2 UpToDate, 1 SyncTarget".
func ReplicaSummary(rs []replica.ReplicaStatus) string {
	count := map[replica.ReplicaState]int{}
	var order []replica.ReplicaState
	for _, r := range rs {
		if r.Role == replica.RoleWitness { // it is no copy
			r.State = replica.RoleWitness + " " + r.State
		}
		if count[r.State] == 0 {
			order = append(order, r.State)
		}
		count[r.State]++
	}
	parts := make([]string, len(order))
	for i, state := range order {
		parts[i] = fmt.Sprintf("%d %s", count[state], state)
	}
	return OrNone(strings.Join(parts, ", "))
}

// VerifyProgress is one line about a verification that is in flight, "" about another.
func VerifyProgress(s *replica.VerifyStatus) string {
	switch s.State {
	case replica.VerifyPaused:
		return fmt.Sprintf("%.1f%%, waits: %s", Percent(s.DoneBytes, s.TotalBytes), s.Waiting)
	case replica.VerifyRunning:
		left := time.Duration(s.SecondsLeft * float64(time.Second)).Round(time.Second)
		text := fmt.Sprintf("%.1f%% of %s", Percent(s.DoneBytes, s.TotalBytes), text.Bytes(s.TotalBytes))
		if left > 0 {
			text += fmt.Sprintf(", %s left", left)
		}
		if n := len(s.Findings) + s.More; n > 0 {
			text += fmt.Sprintf(", %d findings", n)
		}
		return text
	}
	return ""
}

// DamagedFiles counts the files in the nodes' data directories that were not repaired.
func DamagedFiles(s *replica.VerifyStatus) (n int) {
	for _, f := range s.Findings {
		if f.What == replica.FoundFile && !f.Repaired {
			n++
		}
	}
	return n
}

// VerifyLine is what trinas status says of a volume's verification; "" when there is nothing to say.
func VerifyLine(v replica.VolumeStatus) string {
	s := v.Verify
	switch {
	case s == nil:
		return ""
	case s.State == replica.VerifyRunning || s.State == replica.VerifyPaused:
		return fmt.Sprintf("%s is being verified: %s", v.Name, VerifyProgress(s))
	}
	differing := s.Damaged() - DamagedFiles(s) // damaged files and bad blocks are health problems of their own
	for _, f := range s.Findings {
		if f.BadBlocks {
			differing--
		}
	}
	if differing > 0 {
		return fmt.Sprintf("%s has %d ranges that differ between replicas: trinas verify %s --status", v.Name, differing, v.Name)
	}
	return ""
}

// AbsentReplicas names the replicas that a new verification may have to leave out, or returns "".
func AbsentReplicas(v replica.VolumeStatus) string {
	var absent []string
	for _, r := range v.Replicas {
		if r.Role != replica.RoleWitness && r.State != replica.UpToDate {
			absent = append(absent, fmt.Sprintf("%s (%s)", r.Node, r.State))
		}
	}
	return text.List(absent, "and")
}
