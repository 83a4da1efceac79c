package main

import (
	"context"
	"time"

	"github.com/spf13/cobra"
)

func (c *cli) statusCommand() *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the cluster, its volumes and their replicas",
		Long: "Shows the cluster as this node sees it. A replica is UpToDate, SyncTarget (catching up), Outdated\n" +
			"(not connected), Failed (its disk did not do what it must) or Diskless. Lag is what a replica has\n" +
			"yet to get of its primary's log. The second line says how many more nodes may fail, whichever they are,\n" +
			"with guests going on and nothing lost, and why no more may. The verdict of trinas health follows. The links to the other\n" +
			"nodes are listed if there is a fallback or a faulty one (trinas-network(7)).\n\n" +
			"The exit status is 2 when guests wait or people have to act, which is when the verdict is CRITICAL. It is 1 when the agent\n" +
			"does not answer, and else 0.",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			client := c.client()
			defer client.Close()
			if watch {
				return c.watch(cmd.Context(), time.NewTicker(time.Second), func(ctx context.Context) (shown, error) {
					st, err := client.Status(ctx)
					return show(st, statusText), err
				})
			}
			st, err := client.Status(cmd.Context())
			if err != nil {
				return err
			}
			if err := c.print(show(st, statusText)); err != nil {
				return err
			}
			return serves(st)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "show it again every second, until interrupted")
	return cmd
}
