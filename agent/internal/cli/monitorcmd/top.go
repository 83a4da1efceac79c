package monitorcmd

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/term"
)

func (c *Commands) TopCommand() *cobra.Command {
	var once bool
	var view TopView
	var order string
	cmd := &cobra.Command{
		Use:   "top",
		Short: "Show the guests' IOPS, throughput, latency and waiting requests",
		Long: `Shows the I/O of the guests on all nodes, over NBD and NFS. A guest is the owner of the images in
images/VMID. Guests without I/O are not listed. Rates and mean latencies cover the last
load.interval, which is 3 seconds by default.

WAITING counts the requests that have been unanswered for a second or longer, and OLDEST is the age
of the oldest. Guests with waiting requests are listed first, whatever the sort order. Nodes that
do not answer are named. If a primary has held back an image's writes for 0.1 seconds or longer, a
line above the table says why.

On a terminal, the display refreshes until you press q. The key d switches between guests and
images. These keys sort: i (iops), r (reads), w (writes), t (throughput), l (latency), a (waiting),
g (guest), n (name) and o (node). A narrow terminal shows reads and writes together.

With --once or --json, or without a terminal, it prints one sample and exits.`,
		Example: `  trinas top
  trinas top --once --images --sort latency
  trinas top --json | jq '.guests[] | select(.waiting_requests > 0)'`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			at := slices.Index(topOrderNames(), order)
			if at < 0 {
				return fmt.Errorf("--sort %s: choose one of %s", order, strings.Join(topOrderNames(), ", "))
			}
			view.Order = TopOrders()[at]
			keys, ok := cmd.InOrStdin().(*os.File)
			live := !once && !c.JSON && c.Out.IsTerminal && ok && term.IsTerminal(keys)
			fetch := func(ctx context.Context) (control.Top, error) { return c.Client().Top(ctx, live || view.images, 0) }
			top, err := fetch(cmd.Context())
			if err != nil {
				return err
			}
			if live {
				return c.liveTop(cmd.Context(), keys, view, top, fetch)
			}
			view.Order.sort(&top)
			return c.Print(term.Show(top, view.Text))
		},
	}
	cmd.Flags().BoolVar(&once, "once", false, "print one sample and exit")
	cmd.Flags().BoolVar(&view.images, "images", false, "list each image instead of each guest")
	cmd.Flags().StringVar(&order, "sort", "iops", "sort by this `column`: "+strings.Join(topOrderNames(), ", "))
	_ = cmd.RegisterFlagCompletionFunc("sort", cobra.FixedCompletions(topOrderNames(), cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// topOrder is a sort order, with its name for --sort and its key on the terminal.
type topOrder struct {
	name    string
	key     byte
	compare func(a, b control.TopGuest) int
}

func TopOrders() []topOrder {
	type row = control.TopGuest
	highest := func(value func(row) float64) func(a, b row) int {
		return func(a, b row) int { return cmp.Compare(value(b), value(a)) }
	}
	return []topOrder{
		{"iops", 'i', highest(row.IOPS)},
		{"reads", 'r', highest(func(g row) float64 { return g.ReadsPerSec })},
		{"writes", 'w', highest(func(g row) float64 { return g.WritesPerSec })},
		{"throughput", 't', highest(row.BytesPerSec)},
		{"latency", 'l', highest(row.LatencyMs)},
		{"waiting", 'a', highest(func(g row) float64 { return float64(g.WaitingRequests) })},
		{"guest", 'g', func(a, b row) int { return cmp.Compare(a.VMID, b.VMID) }},
		{"name", 'n', func(a, b row) int { return cmp.Compare(a.Name, b.Name) }},
		{"node", 'o', func(a, b row) int { return cmp.Compare(a.Node, b.Node) }},
	}
}

func topOrderNames() (names []string) {
	for _, o := range TopOrders() {
		names = append(names, o.name)
	}
	return names
}

// sort puts the rows with waiting requests first, and sorts both groups. Ties keep the agent's
// order, which has the longest wait first.
func (o topOrder) sort(top *control.Top) {
	compare := func(a, b control.TopGuest) int {
		return cmp.Or(cmp.Compare(min(b.WaitingRequests, 1), min(a.WaitingRequests, 1)), o.compare(a, b))
	}
	slices.SortStableFunc(top.Guests, compare)
	slices.SortStableFunc(top.Images, func(a, b control.TopImage) int { return compare(a.TopGuest, b.TopGuest) })
}
