package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica"
)

func (c *Commands) volumeMove() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "move VOLUME FROM [TO]",
		Short: "Move a volume's replica from one node to another",
		Long: `Moves the replica of VOLUME from node FROM to node TO. Without TO, trinas chooses a healthy node
with much free space. The new replica is synchronized first, and the volume stays in service.`,
		Example: `  trinas volume move vms n1 n4`,
		Args:    cobra.RangeArgs(2, 3),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 || len(args) > 2 {
				return c.CompleteVolume(cmd, args, prefix)
			}
			return c.NodeNames(cmd), cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			to := ""
			if len(args) == 3 {
				to = args[2]
			}
			return c.move(cmd.Context(), wait, term.Say(doneAnswer{true}, "The replica of %s has left %s.\n", args[0], args[1]),
				func(ctx context.Context, client *control.Client) error {
					return client.MoveVolume(ctx, args[0], args[1], to)
				},
				func(st replica.Status) (bool, string) {
					for _, v := range st.Volumes {
						if v.Name == args[0] {
							return moveEnd(v, args[1], movesOf(st))
						}
					}
					return true, ""
				})
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	return cmd
}

// moveEnd says whether a move away from a node is over: also when the replica has stayed there, since no other node could take it.
func moveEnd(v replica.VolumeStatus, from, how string) (bool, string) {
	if len(v.Leaving) > 0 {
		return false, how
	}
	if slices.ContainsFunc(v.Replicas, func(r replica.ReplicaStatus) bool { return r.Node == from }) {
		return true, fmt.Sprintf("the replica of %s stays on %s: the target node is lost, or could not take it (trinas events says which); repair that node, or name another", v.Name, from)
	}
	return true, ""
}

const moveGoesOnTip = "it continues in the background; see trinas status"

// doneAnswer is the value of a command that has waited until all is done.
type doneAnswer struct {
	Done bool `json:"done"`
}

// move starts a move and, if wanted, waits until done says that it is over, showing meanwhile what
// done tells, and at the end what end says. On a terminal that is one line. Over with something to tell is an error.
func (c *Commands) move(ctx context.Context, wait bool, end term.Result, start func(context.Context, *control.Client) error,
	done func(replica.Status) (bool, string)) error {
	client := c.Client()
	if err := start(ctx, client); err != nil {
		return err
	}
	if !wait {
		return c.Print(term.Say(map[string]bool{"started": true}, "It has started; see trinas status.\n"))
	}
	line := base.NewProgress(c.ErrOut, c.JSON)
	defer line.End()
	for {
		st, err := client.Status(ctx)
		if err != nil {
			return fmt.Errorf("%w; %s", err, moveGoesOnTip)
		}
		if st.Status != nil {
			over, how := done(*st.Status)
			if over {
				line.End()
				if how != "" {
					return errors.New(how)
				}
				return c.Print(end)
			}
			line.Say(how)
		}
		if timing.Sleep(ctx, base.PollInterval) != nil {
			return fmt.Errorf("%w; %s", ctx.Err(), moveGoesOnTip)
		}
	}
}

// movesOf says how far the volumes are that are moving.
func movesOf(st replica.Status) string {
	var parts []string
	for _, v := range st.Volumes {
		if len(v.Leaving) == 0 {
			continue
		}
		part := v.Name + " leaves " + strings.Join(v.Leaving, ", ")
		for _, r := range v.Replicas {
			if r.Resync != nil {
				part += fmt.Sprintf(", %s %s", r.Node, base.ResyncText(r.Resync))
			}
		}
		parts = append(parts, part)
	}
	return strings.Join(parts, "; ")
}
