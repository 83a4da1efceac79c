package monitorcmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/internal/term"
)

// sparkOver is how much of the past a sparkline shows.
const sparkOver = 10 * time.Minute

func (c *Commands) LoadCommand() *cobra.Command {
	var watch, guests bool
	var history time.Duration
	cmd := &cobra.Command{
		Use:   "load",
		Short: "Show the load of all nodes, or of their guests",
		Long: `Shows each node's load over the last few seconds:

- I/O delay (the share of time that CPUs waited for a disk), CPU use and load averages.
- Memory, how full the data directory's file system is, and network traffic.
- How busy the log's disk is, and the 99th percentile of the log's write latency.
- I/O pressure: the share of time in which some task waited for a disk.

A node that does not answer is shown with its last values and their age.

With --guests it lists Proxmox's guests instead: the use of their own CPUs, memory, network traffic
as the guest sees it, and the I/O on each image. Images with waiting requests come first.
"trinas top" sums up the I/O by guest.`,
		Example: `  trinas load --watch
  trinas load --guests
  trinas load --json --history 10m | jq '.nodes[0].history.values.cpu_percent'
  trinas load --json | jq '.nodes[] | {node, cpu: .load.cpu_percent}'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			look := func(ctx context.Context) (term.Result, error) {
				span := history
				if watch && !guests && !c.JSON {
					span = max(span, sparkOver)
				}
				l, err := c.Client().Load(ctx, span)
				if err != nil {
					return term.Result{}, err
				}
				if guests {
					return term.Show(l, GuestText), nil
				}
				return term.Show(l, LoadText), nil
			}
			if watch {
				return c.Watch(cmd.Context(), time.NewTicker(time.Second), look)
			}
			what, err := look(cmd.Context())
			if err != nil {
				return err
			}
			return c.Print(what)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "refresh every second, with sparklines of the last ten minutes")
	cmd.Flags().BoolVarP(&guests, "guests", "g", false, "show the guests")
	cmd.Flags().DurationVar(&history, "history", 0, "with --json: include this much history, at most an hour")
	return cmd
}
