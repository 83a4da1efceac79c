package clustercmd

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
)

// notOKToStop is the exit status of trinas node ok-to-stop when the stop would block something.
const notOKToStop = base.ExitStatus(2)

func (c *Commands) nodeOKToStop() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "ok-to-stop [NODE]",
		Short: "Say whether a node can stop now without blocking a volume",
		Long: `Says whether NODE, by default this one, can stop now. It can if each of its volumes, and the
cluster's state, keeps a majority of nodes that answer, are UpToDate and reach each other. A
volume's nodes must also have free space. The second line of "trinas status" uses the same count.
A node with known, unrepaired damage does not count, and must not stop while a file that it needs
at its start is damaged. Nor must a node stop whose agent would not start again, for example
because of a mistake in trinas.toml.
The node's own guests are not considered: migrate them first. The answer holds for this moment and
for one node, so stop one at a time.

The exit status is 0 if the node can stop, 2 if it cannot, and 1 if the agent does not answer.
--wait gives up only if waiting cannot help, as for a volume with one replica.`,
		Example:           `  trinas node ok-to-stop --wait && reboot`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			node := strings.Join(args, "")
			words := func(a control.OKToStop) string { return okToStopText(cmp.Or(node, "This node"), a) }
			for told := false; ; told = true {
				answer, err := c.okToStop(cmd.Context(), node)
				if err != nil {
					return err
				}
				if answer.OK || !wait || slices.ContainsFunc(answer.Blockers, func(b replica.Blocker) bool { return b.Permanent }) {
					if err := c.Print(term.Show(answer, words)); err != nil || answer.OK {
						return err
					}
					return notOKToStop
				}
				if !told {
					_ = c.ErrOut.Printf("Waiting, because %s.\n", answer.Blockers[0].String()) // progress only
				}
				if timing.Sleep(cmd.Context(), time.Second) != nil {
					return notOKToStop
				}
			}
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node can stop")
	return cmd
}

// okToStop returns the agent's answer, unless that is yes and the node would not restart properly.
func (c *Commands) okToStop(ctx context.Context, node string) (control.OKToStop, error) {
	answer, err := c.Client().OKToStop(ctx, node)
	if err != nil || !answer.OK {
		return answer, err
	}
	st, err := c.Client().Status(ctx)
	if err != nil || st.Status == nil {
		return answer, err
	}
	node = cmp.Or(node, st.Node.Name)
	problem, fails := preflight.Reported(st.Health, node)
	permanent := true
	// A test of this moment beats the agent's last one, and the installed program may be newer than the agent.
	if unit := c.OwnUnit(ctx); unit != nil && node == st.Node.Name {
		fault := unit.Run(ctx, preflight.ScopeOf(st), base.PreflightLimit)
		if fails = fault != nil; fails {
			problem, permanent = fault.Problem(node), !fault.Hangs
		}
	}
	if fails {
		answer.OK = false
		answer.Blockers = append(answer.Blockers, replica.Blocker{Reason: problem.Text + "; " + problem.Next, AtRisk: true, Permanent: permanent})
	}
	return answer, nil
}

func okToStopText(node string, a control.OKToStop) string {
	if a.OK {
		return node + " can stop: no volume would be blocked.\n"
	}
	text := node + " must not stop now:\n"
	for _, b := range a.Blockers {
		text += "  " + b.String() + "\n"
	}
	return text + "trinas health has the next steps.\n"
}
