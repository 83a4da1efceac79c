package monitorcmd

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/term"
	"trinas/replica"
)

func (c *Commands) HealthCommand() *cobra.Command {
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
			st, err := c.Client().Status(cmd.Context())
			h := base.HealthOf(st, err)
			if errors.Is(err, control.ErrNoAgent) {
				c.explainNoAgent(cmd.Context(), &h.Problems[0])
			}
			if err := c.Print(term.Show(h, HealthReport)); err != nil || h.Verdict == replica.OK {
				return err
			}
			return base.ExitStatus(h.Verdict.Code())
		},
	}
	cmd.AddCommand(c.healthMute(), c.healthUnmute())
	return cmd
}

// explainNoAgent puts the reason why the agent cannot start into the problem, if there is one. It
// leaves the data disk alone, which may hang.
func (c *Commands) explainNoAgent(ctx context.Context, p *replica.Problem) {
	unit := c.OwnUnit(ctx)
	if unit == nil {
		return
	}
	if fault := unit.Run(ctx, preflight.ConfigOnly, base.PreflightLimit); fault != nil && !fault.Hangs {
		p.Text, p.Next = "the agent cannot start: "+fault.Cause, fault.Next
	} else if reason := preflight.RecentFailure(ctx); reason != "" {
		p.Text, p.Next = "the agent has failed: "+reason, "correct that; systemd starts the agent again automatically"
	}
}

// HealthReport has a summary for monitoring systems in its first line.
func HealthReport(h replica.ClusterHealth) string {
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
	return fmt.Sprintf("%s: %s%s\n\n%s", h.Verdict, h.Problems[0].Text, more, base.ProblemLines(h.Problems)+mutedLines(h.Muted))
}
