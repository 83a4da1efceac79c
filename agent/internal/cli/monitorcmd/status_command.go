package monitorcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/internal/term"
)

func (c *Commands) StatusCommand() *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster, its volumes and their replicas",
		Long: `Shows the cluster as this node sees it. The second line says how many more node failures the cluster
tolerates without blocking guests or losing data, and what limits that. The verdict of "trinas
health" follows. Network links are listed if there is a fallback link or a faulty one; see
trinas-network(7).

LAG is the part of the primary's log that a replica does not have yet. A replica has one of these
states:

- UpToDate: it has all acknowledged writes, apart from those in flight.
- SyncTarget: it is catching up.
- Outdated: its node is unreachable or out of space.
- Failed: its disk has failed, or its files are damaged. Its role is then "diskless": the guests on
  its node are served by the other replicas.
- Unknown: there is no primary to ask.

The exit status is 2 if guests wait or you have to act, which is when the verdict is CRITICAL. It is
1 if the agent does not answer, and otherwise 0.`,
		Example: `  trinas status
  trinas status --watch`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := c.Client()
			if watch {
				return c.Watch(cmd.Context(), time.NewTicker(time.Second), func(ctx context.Context) (term.Result, error) {
					st, err := client.Status(ctx)
					return term.Show(st, StatusText), err
				})
			}
			st, err := client.Status(cmd.Context())
			if err != nil {
				return err
			}
			if err := c.Print(term.Show(st, StatusText)); err != nil {
				return err
			}
			return serves(st)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh every second until interrupted")
	return cmd
}
