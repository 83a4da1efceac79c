package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/problem"
	"trinas/agent/internal/term"
	"trinas/replica"
)

func (c *cli) healthCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "health",
		Short: "Say whether the cluster is OK, and what to do if not",
		Long: `Gives one verdict on the whole cluster, as this node sees it, and each reason with its next step.

CRITICAL means that guests are not served, or that their data is at risk:

- A request has waited for 5 seconds, whatever the cause.
- Writes are refused, or a volume is full.
- A volume or the cluster's state has no primary, or the cluster has split in two.
- An image has a block that no replica can supply.
- A ZFS dataset has sync=disabled.
- This node's agent does not answer, or the node was removed from the cluster. If the agent cannot
  start, root gets the reason.

WARNING means that guests are served and something needs attention. For example, a node is
unreachable, a replica is behind, damaged or failed, a disk has read errors, a file system is 85 %
full, a link is faulty, a fallback link is in use, the witness or a log is slow, a resync is stuck,
a node would not restart properly, or there is no redundancy. High load is not a reason.

The exit status is 0 for OK, 1 for WARNING and 2 for CRITICAL, and the first line is a summary. So
the command works as a plugin for Nagios, Icinga or Checkmk. In JSON each problem has a stable name
in the field "check". trinas-problems(7) lists the names. "trinas health mute" silences a problem by
its name.`,
		Example: `  trinas health
  trinas health --json | jq -r '.problems[].check'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := c.client().Status(cmd.Context())
			h := healthOf(st, err)
			if errors.Is(err, control.ErrNoAgent) {
				c.explainNoAgent(cmd.Context(), &h.Problems[0])
			}
			if err := c.print(term.Show(h, healthReport)); err != nil || h.Verdict == replica.OK {
				return err
			}
			return exitStatus(h.Verdict.Code())
		},
	}
	cmd.AddCommand(c.healthMute(), c.healthUnmute())
	return cmd
}

// healthOf is the cluster's health as an agent gives it, or the reason why it gives none.
func healthOf(st control.Status, err error) replica.ClusterHealth {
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

// explainNoAgent puts the reason why the agent cannot start into the problem, if there is one. It
// leaves the data disk alone, which may hang.
func (c *cli) explainNoAgent(ctx context.Context, p *replica.Problem) {
	unit := c.ownUnit(ctx)
	if unit == nil {
		return
	}
	if fault := unit.Run(ctx, preflight.ConfigOnly, preflightLimit); fault != nil && !fault.Hangs {
		p.Text, p.Next = "the agent cannot start: "+fault.Cause, fault.Next
	} else if reason := preflight.RecentFailure(ctx); reason != "" {
		p.Text, p.Next = "the agent has failed: "+reason, "correct that; systemd starts the agent again automatically"
	}
}

// healthReport has a summary for monitoring systems in its first line.
func healthReport(h replica.ClusterHealth) string {
	switch {
	case len(h.Problems) == 0 && len(h.Muted) > 0:
		return fmt.Sprintf("%s: no problems, except for %d muted\n\n%s", h.Verdict, len(h.Muted), mutedLines(h.Muted))
	case len(h.Problems) == 0:
		return fmt.Sprintf("%s: no problems\n", h.Verdict)
	}
	more := ""
	if len(h.Problems) > 1 {
		more = fmt.Sprintf(" (and %d more)", len(h.Problems)-1)
	}
	return fmt.Sprintf("%s: %s%s\n\n%s", h.Verdict, h.Problems[0].Text, more, problemLines(h.Problems)+mutedLines(h.Muted))
}

func problemLines(problems []replica.Problem) string {
	var b strings.Builder
	for _, p := range problems {
		fmt.Fprintf(&b, "%-8s  %s\n%8s  next: %s\n", p.Severity, p.Text, "", p.Next)
	}
	return b.String()
}
