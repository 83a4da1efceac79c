package monitorcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

// notServing is the exit status of trinas status when guests wait or people have to act.
const notServing = base.ExitStatus(2)

// serves returns notServing, or nil. A node that belongs to no cluster yet has nothing to serve.
func serves(st control.Status) error {
	switch {
	case st.Agent.Removed != "":
		return notServing
	case st.Status == nil:
		return nil
	case st.Health.Verdict == replica.Critical:
		return notServing
	case st.Cluster.Split != nil || slices.ContainsFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Primary == "" }): // an older agent gives no verdict
		return notServing
	}
	return nil
}

// lostLine says what to do about nodes that are lost: those that keep volumes from having a majority, and those that the others have gone on
// without, as long as volumes lack what those had. "": there are none.
func lostLine(st replica.Status) string {
	var away, out, waiting []string
	newest := ""
	for _, n := range st.Nodes {
		if n.Lost {
			out = append(out, n.Name)
		} else if !n.Connected && !n.Joining {
			away = append(away, n.Name)
		}
	}
	lacks := st.Cluster.Primary == ""
	for _, v := range st.Volumes {
		if v.Primary == "" {
			waiting = append(waiting, v.Name)
		}
		lacks = lacks || v.Missing > 0
		newest = cmp.Or(newest, v.Newest)
	}
	switch lost := st.Cluster.Lost; {
	case slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return len(n.ReachedByList()) > 0 }):
		return cutLinkLines(st)
	case slices.Contains(away, newest):
		return fmt.Sprintf("%s continued alone, so the witness elects no other node, and requests wait: start %s. If it is lost permanently, "+
			"trinas node survive --without %s, on the other node with data, continues WITHOUT THE WRITES that only it has", newest, newest, strings.Join(away, ","))
	case len(out) > 0 && len(waiting) > 0 && len(away) == 0:
		return fmt.Sprintf("No complete replica is left of %s: trinas node survive --without %s, on each node, shows whether a partial one can be used; "+
			"trinas volume delete removes a volume", strings.Join(waiting, ", "), strings.Join(out, ","))
	case len(away) > 0 && lacksMajority(st):
		names := strings.Join(away, ", ")
		return fmt.Sprintf("No majority of the nodes is reachable, and requests wait: start %s. If they are lost permanently, trinas node survive --without %s "+
			"shows what continuing without them would lose", names, strings.Join(away, ","))
	case len(lost) > 0 && (lacks || len(waiting) > 0 || len(out) > 0):
		last := lost[len(lost)-1]
		var names []string
		for _, l := range lost {
			if l.At.Equal(last.At) || last.At.Sub(l.At).Minutes() < 1 {
				names = append(names, l.Node)
			}
		}
		slices.Sort(names) // the nodes are removed in any order
		return fmt.Sprintf("Node %s was forced to continue without %s at %s: writes that only they had are lost",
			last.By, strings.Join(names, ", "), base.TimeText(last.At))
	}
	return ""
}

// lacksMajority reports whether the agent has found that the cluster's state has no majority. An agent
// that returns no verdict is taken to have none if neither that state nor any volume has a primary.
func lacksMajority(st replica.Status) bool {
	if st.Health.Verdict == "" {
		served := slices.ContainsFunc(st.Volumes, func(v replica.VolumeStatus) bool { return v.Primary != "" })
		return st.Cluster.Primary == "" && len(st.Volumes) > 0 && !served
	}
	return slices.ContainsFunc(st.Health.Problems, problem.NoMajority.Matches)
}

// cutLinkLines names the nodes that are running although this one does not reach them. They are not lost, so no forced recovery is offered.
func cutLinkLines(st replica.Status) string {
	var lines []string
	for _, n := range st.Nodes {
		if len(n.ReachedByList()) > 0 {
			lines = append(lines, fmt.Sprintf("The link between %s and %s is cut: %[2]s is running, and %s can reach it. "+
				"Check cables, switch and firewall (trinas check)", st.Node.Name, n.Name, strings.Join(n.ReachedByList(), ", ")))
		}
	}
	return strings.Join(lines, "\n")
}
