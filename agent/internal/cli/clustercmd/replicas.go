package clustercmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
)

func (c *Commands) volumeReplicas() *cobra.Command {
	var wait bool
	cmd := &cobra.Command{
		Use:   "replicas VOLUME NUMBER",
		Short: "Change a volume's number of replicas",
		Long: `Sets the number of nodes that store VOLUME: 1, 3 or 5, or 2 with the witness. With 3 or 2 the volume
tolerates one node failure, with 5 two, and with 1 none.

New replicas go to the nodes with the most free space, and surplus ones are deleted. The volume
stays in service.

A volume that was created without --replicas in a cluster of fewer than three nodes gets its
replicas automatically when nodes join.`,
		Example: `  trinas volume replicas vms 3`,
		Args:    cobra.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 1 {
				return []string{"1", "2", "3", "5"}, cobra.ShellCompDirectiveNoFileComp
			}
			return c.CompleteVolume(cmd, args, prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			count, err := strconv.Atoi(args[1])
			if err != nil || count == 0 {
				return fmt.Errorf("number of replicas %q: use 3 (or 1 or 5, or 2 with a witness)", args[1])
			}
			return c.move(cmd.Context(), wait, term.Say(doneAnswer{true}, "Volume %s now has the requested number of replicas: %d.\n", args[0], count),
				func(ctx context.Context, client *control.Client) error {
					return client.SetReplicas(ctx, args[0], count)
				},
				func(st replica.Status) (bool, string) { return replicasOf(st, args[0], count) })
		},
	}
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end, and show progress")
	return cmd
}

// replicasOf says whether a volume has count replicas that are UpToDate and no others, and how far they are.
func replicasOf(st replica.Status, volume string, count int) (done bool, how string) {
	for _, v := range st.Volumes {
		if v.Name != volume {
			continue
		}
		good := 0
		var parts []string
		for _, r := range v.Replicas {
			switch {
			case r.State == replica.UpToDate && r.Role == replica.RoleWitness:
			case r.State == replica.UpToDate:
				good++
			case r.Resync != nil:
				parts = append(parts, r.Node+" "+base.ResyncText(r.Resync))
			default:
				parts = append(parts, fmt.Sprintf("%s is %s", r.Node, r.State))
			}
		}
		if good == count && len(parts) == 0 && len(v.Replicas)%2 == 1 && len(v.Leaving) == 0 {
			return true, ""
		}
		return false, fmt.Sprintf("%s: %d of %d replicas UpToDate", volume, good, count) + strings.Join(append([]string{""}, parts...), ", ")
	}
	return true, "" // deleted meanwhile
}
