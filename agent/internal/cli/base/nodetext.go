package base

import (
	"fmt"
	"strings"

	"trinas/agent/control"
	"trinas/agent/internal/problem"
	"trinas/replica"
)

// PlaceText has a paragraph for each node that is not where it should be, or runs twice.
func PlaceText(nodes []replica.NodeStatus) string {
	var b strings.Builder
	for _, n := range nodes {
		if n.AddressTrouble != "" {
			fmt.Fprintf(&b, "\n%s %s: %s\n", n.Name, n.AddressTrouble, n.AddressRemedy)
		}
		if n.Twice != nil {
			fmt.Fprintf(&b, "\n%s runs twice: %s\n", n.Name, twiceText(n))
		}
	}
	return b.String()
}

func twiceText(n replica.NodeStatus) string {
	return fmt.Sprintf("the one at %s continues, and the one at %s was started later and refused (%s). That machine, or its data directory, is a copy: "+
		"there, systemctl stop trinas.socket trinas.service, trinas wipe, then join it as a new node", n.Twice.Older, n.Twice.Younger, TimeText(n.Twice.Seen))
}

// HealthOf is the cluster's health as an agent gives it, or the reason why it gives none.
func HealthOf(st control.Status, err error) replica.ClusterHealth {
	one := func(kind problem.Kind, text, next string) replica.ClusterHealth {
		return replica.ClusterHealth{Verdict: kind.Severity, Problems: []replica.Problem{kind.Problem(replica.ProblemObject{}, next, "%s", text)}}
	}
	switch {
	case err != nil:
		return one(problem.AgentDown, err.Error(), "systemctl status trinas; trinas check")
	case st.Agent.Removed != "":
		return one(problem.NodeRemoved, st.Agent.Removed, st.Agent.Next)
	case st.Status == nil && st.Agent.State == control.Waiting:
		return one(problem.NoCluster, "this node belongs to no cluster yet", "trinas init or trinas join; after a reinstallation with the data disk intact, trinas node resume")
	case st.Status == nil:
		return one(problem.AgentDown, "the agent does not serve: "+st.Agent.State, "trinas check")
	case st.Health.Verdict == "":
		return one(problem.AgentOld, "the running agent is older than this command and gives no verdict", "systemctl restart trinas")
	}
	return st.Health
}

func ProblemLines(problems []replica.Problem) string {
	var b strings.Builder
	for _, p := range problems {
		fmt.Fprintf(&b, "%-8s  %s\n%8s  next: %s\n", p.Severity, p.Text, "", p.Next)
	}
	return b.String()
}

func HealthText(h replica.Health) string { return OrNone(string(h)) }

// TroubleText is a line on a node that is not Healthy, with an empty one before it; "" for one that is.
func TroubleText(node string, h replica.Health, reason string) string {
	if reason == "" {
		return ""
	}
	return fmt.Sprintf("\n%s is %s: %s.\n", node, h, reason)
}

// ClockLine is a line on a node whose clock is wrong, as TroubleText has it.
func ClockLine(n replica.NodeStatus) string {
	if n.ClockAhead == 0 {
		return ""
	}
	return fmt.Sprintf("\nThe clock of %s is %s: set it right there (timedatectl; chronyc tracking).\n", n.Name, replica.ClockText(n.ClockAhead))
}

// KernelSettingsText names the settings that a data node applies, and how to decline them.
func KernelSettingsText(settings []string) string {
	if len(settings) == 0 {
		return ""
	}
	return "To keep guests out of swap, a data node runs with " + strings.Join(settings, " and ") + ".\n" +
		"To decline that, run systemctl mask trinas-memory. A node that has joined already then needs a reboot.\n"
}
