package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

// statusText is what trinas status shows: the cluster in a line, a line for each replica of each
// volume, a line for each node.
func statusText(st control.Status) string {
	w := term.NewTable()
	if st.Status == nil {
		w.Printf("agent %s: %s\n", st.Agent.Version, st.Agent.State)
		if st.Agent.JoinError != "" {
			w.Printf("\nThis node cannot join automatically: %s.\n", st.Agent.JoinError)
		}
		if st.Agent.Removed != "" {
			w.Printf("\n%s.\n%s.\n", st.Agent.Removed, st.Agent.Next)
		}
		return w.String()
	}
	if s := st.Cluster.Split; s != nil {
		w.Printf("Take care: %s.\nTo end one of them: %s.\n\n", check.SplitText(s), check.SplitNext)
	}
	own := fmt.Sprintf("log %s of %s", text.Bytes(uint64(st.Log.Bytes)), text.Bytes(uint64(st.Log.LimitBytes)))
	if st.Node.Witness {
		own = replica.RoleWitness
	} else if st.Node.Diskless != "" {
		own = "diskless"
	}
	w.Printf("cluster %s   node %s   nodes connected %s   %s\n", st.Cluster.Name, st.Node.Name, connectedText(st.Nodes), own)
	if st.Margin.Known() {
		fmt.Fprintln(w, st.Margin)
	}
	if st.Agent.State != control.Running {
		w.Printf("agent %s: %s\n", st.Agent.Version, st.Agent.State)
	}
	if st.Health.Verdict != "" {
		w.Printf("health %s\n%s", st.Health.Verdict, problemLines(st.Health.Problems)+mutedLines(st.Health.Muted))
	}
	if winner := st.Cluster.SplitWinner; winner != "" {
		w.Printf("if the link between the two nodes with data is cut, %s serves\n", winner)
	}
	fmt.Fprintln(w)
	if len(st.Volumes) > 0 {
		replicaLines(w, st.Volumes...)
	} else {
		fmt.Fprint(w, noVolumes)
	}
	freeSpaceLine(w, st.Volumes...)
	for _, v := range st.Volumes {
		for _, r := range v.Replicas {
			if r.Reason != "" {
				w.Printf("\n%s on %s: %s\n", v.Name, r.Node, r.Reason)
			}
			if r.Resync != nil && r.Resync.Waiting != "" {
				w.Printf("\nthe resync of %s on %s waits: %s\n", v.Name, r.Node, r.Resync.Waiting)
			}
		}
		poolMoveLines(w, v)
		if v.Merges != nil {
			w.Printf("\n%s\n", mergeLine(v.Name, v.Merges))
		}
		if v.Primary == "" && !v.Heard.IsZero() {
			w.Printf("\n%s has had no primary since about %s\n", v.Name, timeText(v.Heard))
		}
		if v.Missing > 0 {
			w.Printf("\n%s lacks a replica: %s\n", v.Name, lackText(v, st.Nodes))
		}
		if line := verifyLine(v); line != "" {
			w.Printf("\n%s\n", line)
		}
	}
	if line := lostLine(*st.Status); line != "" {
		w.Printf("\n%s\n", line)
	}
	fmt.Fprintln(w)
	fmt.Fprintln(w, "NODE\tADDRESS\tCONNECTED")
	for _, n := range st.Nodes {
		w.Printf("%s\t%s\t%s\n", n.Name, n.Address, nodeText(n, st.Node.ID))
	}
	linkLines(w, st.Nodes)
	for _, n := range st.Nodes {
		fmt.Fprint(w, clockLine(n))
	}
	return w.String() + placeText(st.Nodes)
}

// linkLines lists the links to the other nodes, unless they say no more than the table of nodes.
func linkLines(w *term.Table, nodes []replica.NodeStatus) {
	if !slices.ContainsFunc(nodes, func(n replica.NodeStatus) bool {
		return len(n.LinkList()) > 1 || len(n.LinkList()) == 1 && n.Connected && n.LinkList()[0].State.Faulty()
	}) {
		return
	}
	fmt.Fprintln(w, "\nLINK TO\tADDRESS\tROLE\tIN USE\tSTATE")
	for _, n := range nodes {
		for _, l := range n.LinkList() {
			role, used := "preferred", "no"
			if l.Fallback {
				role = "fallback"
			}
			if l.InUse {
				used = "yes"
			}
			fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\n", n.Name, l.Address, role, used, l.State)
		}
	}
}

// Shortage says what gives a volume the replica that it lacks.
func lackText(v replica.VolumeStatus, nodes []replica.NodeStatus) string {
	for _, n := range nodes {
		keeps := slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Node == n.Name })
		if !keeps && n.Connected && !n.Joining && !n.Leaving && !n.Witness {
			return fmt.Sprintf("trinas volume rebuild %s %s creates it there", v.Name, n.Name)
		}
	}
	return "let another node join, which then gets it (trinas token)"
}

// replicaLines is the table of the volumes' replicas.
func replicaLines(w *term.Table, volumes ...replica.VolumeStatus) {
	pools := poolColumnOf(volumes...)
	fmt.Fprintln(w, "VOLUME\tPRIMARY\tUSED\tREPLICA\tROLE\tSTATE\tLAG"+pools.cell("POOL"))
	for _, v := range volumes {
		volumeLines(w, v, pools)
	}
}

// usedText returns the cell for a volume's used space.
func usedText(bytes uint64, unknown bool) string {
	if unknown {
		return "?"
	}
	return text.Bytes(bytes)
}

// volumeLines has a line for each replica; the volume's own columns stand in the first.
func volumeLines(w *term.Table, v replica.VolumeStatus, pools poolColumn) {
	name, primary, used := v.Name, orNone(v.Primary), usedText(v.UsedBytes, v.SizeUnknown)
	if len(v.Replicas) == 0 {
		fmt.Fprintf(w, "%s\t%s\t%s\t-\t-\t-\t-%s\n", name, primary, used, pools.cell(v.Pool()))
	}
	for _, r := range v.Replicas {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s%s\n", name, primary, used, r.Node, r.Role, r.State, lagText(r), pools.cell(v.PoolOf(r)))
		name, primary, used = "", "", ""
	}
}

// lagText says how far a replica is behind its primary.
func lagText(r replica.ReplicaStatus) string {
	if s := r.Resync; s != nil && s.TotalBytes > 0 {
		return resyncText(s)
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

// freeText is a volume's free space, which only its primary knows.
func freeText(v replica.VolumeStatus) string {
	if !v.FreeKnown() {
		return "unknown"
	}
	if v.QuotaBytes > 0 {
		return fmt.Sprintf("%s (quota %s)", text.Bytes(v.FreeBytes), text.Bytes(v.QuotaBytes))
	}
	return text.Bytes(v.FreeBytes)
}

// freeSpaceLine follows the table of replicas, whose columns are a released interface.
func freeSpaceLine(w io.Writer, volumes ...replica.VolumeStatus) {
	var parts []string
	for _, v := range volumes {
		parts = append(parts, v.Name+" "+freeText(v))
	}
	if len(parts) > 0 {
		fmt.Fprintf(w, "\nfree space: %s\n", strings.Join(parts, ", "))
	}
}

// resyncText says how far the copying of a replica is.
func resyncText(s *replica.ResyncStatus) string {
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

// mergeLine describes the backlog of a volume's merges.
func mergeLine(volume string, m *replica.MergeStatus) string {
	line := fmt.Sprintf("%s is reclaiming the space of deleted snapshots: %d to go, with %s to move", volume, m.Layers, text.Bytes(m.Bytes))
	if m.Waiting != "" {
		line += "; it waits because " + m.Waiting
	}
	return line
}

// replicaSummary counts replicas by state: "3 UpToDate", "2 UpToDate, 1 SyncTarget".
func replicaSummary(rs []replica.ReplicaStatus) string {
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
	return orNone(strings.Join(parts, ", "))
}

func connectedText(nodes []replica.NodeStatus) string {
	n := 0
	for _, node := range nodes {
		if node.Connected {
			n++
		}
	}
	return fmt.Sprintf("%d of %d", n, len(nodes))
}

func nodeText(n replica.NodeStatus, self uint64) string {
	switch {
	case n.ID == self:
		return "this node"
	case n.Connected:
		return "yes"
	case n.Lost:
		return "lost"
	}
	return "no"
}

func orNone(s string) string {
	if s == "" {
		return "-"
	}
	return s
}
