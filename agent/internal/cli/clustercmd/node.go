package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// NodeCommand also gets the subcommands that act on this host.
func (c *Commands) NodeCommand(onHost ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "node",
		Short: "List, remove and replace nodes, and recover from lost ones",
		Example: `  trinas node list
  trinas node ok-to-stop --wait`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(c.nodeList(), c.nodeOKToStop(), c.nodeAddress(), c.nodeRebuild(), c.nodeRemove(), c.nodeReplace(), c.nodeSurvive())
	cmd.AddCommand(onHost...)
	return cmd
}

func (c *Commands) nodeList() *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List the nodes",
		Long: `Lists the nodes with their health. The reasons follow below the table.

- Healthy: nothing is wrong.
- Degraded: the node serves, but its data disk or a replica has failed, a replica is resyncing, a
  named pool is full, its log has just become slow, or the machine is overloaded.
- Unfit: the node should get no new work. Its log has failed or has been slow for 30 seconds, its
  data directory is full, it is unreachable, or it has reached no majority of the voting nodes for
  10 seconds.`,
		Example: `  trinas node list`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := c.Client().Status(cmd.Context())
			if err != nil {
				return err
			}
			if st.Status == nil {
				return replica.ErrNoIdentity
			}
			return c.Print(term.Result{Value: st.Nodes, Text: term.Show(*st.Status, NodeTable).Text})
		},
	}
}

// NodeTable has a line for each node.
func NodeTable(st replica.Status) string {
	pools := base.PoolColumn(slices.ContainsFunc(st.Nodes, func(n replica.NodeStatus) bool { return len(n.PoolList()) > 1 }))
	w := term.NewTable("NODE", "ADDRESS", "STATE", "HEALTH", "PRIMARY OF", "REPLICAS"+pools.Cell("POOLS"))
	for _, n := range st.Nodes {
		var leads, keeps []string
		for _, v := range st.Volumes {
			if v.Primary == n.Name {
				leads = append(leads, v.Name)
			}
			for _, r := range v.Replicas {
				if r.Node == n.Name {
					keeps = append(keeps, v.Name)
				}
			}
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s%s\n", n.Name, n.Address, nodeState(n), base.HealthText(n.Health),
			base.OrNone(strings.Join(leads, ",")), base.OrNone(strings.Join(keeps, ",")), pools.Cell(base.NodePoolsText(n)))
	}
	for _, n := range st.Nodes {
		fmt.Fprint(w, base.TroubleText(n.Name, n.Health, n.HealthReason)+base.ClockLine(n))
	}
	return w.String() + base.PlaceText(st.Nodes)
}

func nodeState(n replica.NodeStatus) string {
	state := "connected"
	switch {
	case n.Lost:
		return "lost"
	case !n.Connected:
		state = "not connected"
	case n.Joining:
		state = "joining"
	}
	if n.Witness {
		state += ", " + replica.RoleWitness
	}
	if n.Diskless != "" {
		state += ", diskless"
	}
	if n.Leaving {
		state += ", leaving"
	}
	return state
}

func (c *Commands) nodeRemove() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "remove NODE",
		Short: "Move a node's replicas elsewhere and remove it from the cluster",
		Long: `Moves the replicas of NODE to other nodes and removes it from the cluster. NODE may be dead: its
replicas are then rebuilt from the others.

The cluster's keys are renewed afterwards, because NODE has a copy of them. If only that fails, the
exit status is 2. With --wait=false, run "trinas keys renew" yourself once NODE has left.

NODE keeps its data directory. Run "trinas wipe" there to delete it.`,
		Example:           `  trinas node remove n3`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			err := c.move(cmd.Context(), wait, term.Say(doneAnswer{true}, "Node %s is not in the cluster any more.\n", args[0]),
				func(ctx context.Context, client *control.Client) error { return client.RemoveNode(ctx, args[0]) },
				func(st replica.Status) (bool, string) {
					for _, n := range st.Nodes {
						if n.Name == args[0] {
							return false, movesOf(st)
						}
					}
					return true, ""
				})
			if err != nil || !wait {
				return err
			}
			return c.renewAfterRemoval(cmd.Context(), args[0])
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	return cmd
}

func (c *Commands) nodeRebuild() *cobra.Command {
	var acceptLoss []string
	cmd := &cobra.Command{
		Use:   "rebuild",
		Short: "Copy this node's replicas again after it has lost a disk",
		Long: `Makes the empty data directory this node's again, after its disk was lost, and copies the replicas
there from the other nodes. Run it on a node that runs without its data disk, once the new disk is
mounted. The node's guests keep running. It votes again when the others have brought it up to date.

After the loss of a log device, mount an empty one at log/ in the data directory, and leave the rest
as it is. The replicas there cannot be used without their log, so the command deletes them first. It
refuses that while a volume's other replicas are damaged, or on a disk with read errors, unless you
name the volume with --accept-loss.

The command needs a majority of the nodes. It is refused while a volume has its only replica on the
old disk. It is also refused while one of this node's volumes has no primary, because the old disk
may then have its only current copy. That disk no longer counts after a rebuild. If it is lost, name
such volumes with --accept-loss. They stay blocked until a node with a current copy returns, or
until "trinas node survive" continues with an older copy.

The node keeps its key, which is on the old disk too: if you cannot erase that disk, use
"trinas node replace" instead.`,
		Example: `  trinas node rebuild
  trinas node rebuild --accept-loss vms`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			chosen, err := c.Client().RebuildNodeAcceptingLoss(cmd.Context(), acceptLoss)
			if err != nil {
				return err
			}
			return c.printSetup(term.Say(chosen, "This node uses its new disk. trinas status shows the progress of copying the volumes.\n"), chosen)
		},
	}
	cmd.Flags().StringSliceVar(&acceptLoss, "accept-loss", nil, "give up the old disk even if it has the only current copy of these `volumes`")
	return cmd
}

func (c *Commands) nodeReplace() *cobra.Command {
	return &cobra.Command{
		Use:   "replace NODE",
		Short: "Print the command that joins a new node in place of another",
		Long: `Prints the command that joins a new node in place of NODE. Run it on the new node within an hour.
The new node may have the same name and address. When it has joined, it gets the replicas of NODE,
and NODE leaves the cluster. Give it the pools of NODE with "trinas pool add". If it has their old
disks, only the changes are copied. If it has the data disk of NODE too, use "trinas node resume"
instead.

If NODE was stolen, or you give its disks away, run "trinas keys renew" afterwards.

With --witness at the end of the printed command the new node is a witness. Without it, it stores
data, whatever NODE did.`,
		Example:           `  trinas node replace n3`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteNode,
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.Client()
			inv, err := client.ReplaceNode(cmd.Context(), args[0])
			if err != nil {
				return err
			}
			format := "On the new node, within an hour:\n\n    %s\n"
			isWitness := func(n replica.NodeStatus) bool { return n.Name == args[0] && n.Witness }
			if st, err := client.Status(cmd.Context()); err != nil {
				return err
			} else if st.Status != nil && slices.ContainsFunc(st.Nodes, isWitness) {
				inv.Command += " --witness"
				format += "\nWithout --witness the new node gets a third copy of the volumes.\n"
			}
			return c.Print(term.Say(inv, format, inv.Command))
		},
	}
}
