package cli

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// notOKToStop is the exit status of trinas node ok-to-stop when the stop would block something.
const notOKToStop = exitStatus(2)

func (c *cli) nodeOKToStop() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "ok-to-stop [NODE]",
		Short: "Say whether a node can stop now without blocking a volume",
		Long: `Says whether NODE, by default this one, can stop now. It can if each of its volumes, and the
cluster's state, keeps a majority of nodes that answer, are UpToDate and reach each other. A
volume's nodes must also have free space. The second line of "trinas status" uses the same count.
A node with known, unrepaired damage does not count, and must not stop while a file that it needs
at its start is damaged.
The node's own guests are not considered: migrate them first. The answer holds for this moment and
for one node, so stop one at a time.

The exit status is 0 if the node can stop, 2 if it cannot, and 1 if the agent does not answer.
--wait gives up only if waiting cannot help, as for a volume with one replica.`,
		Example:           `  trinas node ok-to-stop --wait && reboot`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.completeNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			node := strings.Join(args, "")
			words := func(a control.OKToStop) string { return okToStopText(cmp.Or(node, "This node"), a) }
			for told := false; ; told = true {
				answer, err := c.client().OKToStop(cmd.Context(), node)
				if err != nil {
					return err
				}
				if answer.OK || !wait || slices.ContainsFunc(answer.Blockers, func(b replica.Blocker) bool { return b.Permanent }) {
					if err := c.print(term.Show(answer, words)); err != nil || answer.OK {
						return err
					}
					return notOKToStop
				}
				if !told {
					_ = c.errOut.Printf("Waiting, because %s.\n", answer.Blockers[0].String()) // progress only
				}
				select {
				case <-time.After(time.Second):
				case <-cmd.Context().Done():
					return notOKToStop
				}
			}
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", false, "wait until the node can stop")
	return cmd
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
