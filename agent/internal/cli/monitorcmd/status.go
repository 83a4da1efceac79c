package monitorcmd

import (
	"fmt"
	"slices"

	"trinas/agent/check"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

// StatusText is what trinas status shows: the cluster in a line, a line for each replica of each
// volume, a line for each node.
func StatusText(st control.Status) string {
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
		w.Printf("health %s\n%s", st.Health.Verdict, base.ProblemLines(st.Health.Problems)+mutedLines(st.Health.Muted))
	}
	if winner := st.Cluster.SplitWinner; winner != "" {
		w.Printf("if the link between the two nodes with data is cut, %s serves\n", winner)
	}
	fmt.Fprintln(w)
	if len(st.Volumes) > 0 {
		base.ReplicaLines(w, st.Volumes...)
	} else {
		fmt.Fprint(w, base.NoVolumes)
	}
	base.FreeSpaceLine(w, st.Volumes...)
	for _, v := range st.Volumes {
		for _, r := range v.Replicas {
			if r.Reason != "" {
				w.Printf("\n%s on %s: %s\n", v.Name, r.Node, r.Reason)
			}
			if r.Resync != nil && r.Resync.Waiting != "" {
				w.Printf("\nthe resync of %s on %s waits: %s\n", v.Name, r.Node, r.Resync.Waiting)
			}
		}
		base.PoolMoveLines(w, v)
		if v.Merges != nil {
			w.Printf("\n%s\n", base.MergeLine(v.Name, v.Merges))
		}
		if v.Primary == "" && !v.Heard.IsZero() {
			w.Printf("\n%s has had no primary since about %s\n", v.Name, base.TimeText(v.Heard))
		}
		if v.Missing > 0 {
			w.Printf("\n%s lacks a replica: %s\n", v.Name, lackText(v, st.Nodes))
		}
		if line := base.VerifyLine(v); line != "" {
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
		fmt.Fprint(w, base.ClockLine(n))
	}
	return w.String() + base.PlaceText(st.Nodes)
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
