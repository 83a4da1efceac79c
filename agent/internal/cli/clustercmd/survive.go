package clustercmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
)

func (c *Commands) nodeSurvive() *cobra.Command {
	var yes bool
	var req control.SurvivalRequest
	cmd := &cobra.Command{
		Use:   "survive --without NODE,NODE [VOLUME...]",
		Short: "Force a recovery from this node's data after the majority is lost",
		Long: `Forces the cluster to continue without the nodes named by --without, from the data on this node.
Writes that only those nodes have are lost. For guests, mounts and Proxmox it remains the same
cluster. Use it only in these cases:

- Two of three nodes are permanently lost.
- In a cluster with a witness, the only node with the newest writes is lost.
- Nodes were restored from backups taken at different times.
- The other nodes have continued without writes that this node has, and you want this node's data.

The command first shows what will happen to each volume, and since when writes may be missing. Then
it asks. A volume whose replica here was in the middle of a resync stays blocked. Name it as VOLUME
to force it too: some of its files then mix data from different times, read as zeros, or cannot be
read.

A guest that kept running on a disk which has lost writes would corrupt it. So the active images of
the recovered volumes are fenced, and the command lists them. Their guests get I/O errors until you
stop them and start them again.

The excluded nodes can never be members again. One that returns and reaches a member stops, says
why, and keeps its data. "trinas rescue" can read that data, and after "trinas wipe" the machine can
join as a new node. But if several excluded nodes start where they reach no member, they form the
old cluster again and serve its old data: keep them off, or wipe them. If they were only cut off,
there are now two clusters, and "trinas status" says so on both sides.

The command is refused while any reachable node can reach one of the excluded nodes. It is also
refused while a majority is left, because "trinas node remove" loses nothing then. After the
recovery, join new nodes ("trinas token") to restore redundancy.`,
		Example: `  trinas node survive --without n2,n3`,
		Args:    cobra.ArbitraryArgs,
		ValidArgsFunction: func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
			return c.CompleteVolume(cmd, nil, prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Volumes = args
			client := c.Client()
			plan, err := client.Survive(cmd.Context(), req)
			if err != nil {
				return err
			}
			if !yes {
				if _, err := io.WriteString(c.ErrOut, term.Show(plan, SurvivalText).Text()); err != nil {
					return err
				}
				question := fmt.Sprintf("\nType the name of this node, %s, to continue: ", plan.Node)
				if typed, _ := term.Ask(cmd.InOrStdin(), c.ErrOut, question); typed != plan.Node {
					return fmt.Errorf("nothing was changed: to proceed, add --yes")
				}
			}
			req.Do = true
			done, err := client.Survive(cmd.Context(), req)
			if err != nil {
				return err
			}
			return c.Print(term.Show(done, SurvivedText))
		},
	}
	cmd.Flags().StringSliceVar(&req.Without, "without", nil, "the `nodes` to exclude permanently")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	_ = cmd.MarkFlagRequired("without") // the flag is there
	_ = cmd.RegisterFlagCompletionFunc("without", func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return c.NodeNames(cmd), cobra.ShellCompDirectiveNoFileComp
	})
	return cmd
}

// SurvivalText says what it means, before anything is done.
func SurvivalText(s replica.Survival) string {
	w := term.NewTable()
	others := strings.Join(s.Without, ", ")
	w.Printf("Node %s would continue with the data that it has, without %s.\n", s.Node, others)
	if s.Forced {
		w.Printf("No majority of the nodes is left%s.\n", base.SinceText("; this node last reached a majority at ", s.Since))
	}
	if len(s.Volumes) > 0 {
		fmt.Fprintln(w)
		for _, v := range s.Volumes {
			w.Printf("%s\t%s\n", v.Volume, outcomeText(v, s.Node))
		}
	}
	fmt.Fprint(w, restartText("These images would be fenced, and their guests would have to be stopped and started again:", s))
	w.Printf("\n%s can never be members again: each says so when it reaches a member, and keeps its data. Keep them off, or wipe them:\n"+
		"if several of them start without reaching a member, they serve the volumes' old data.\n", others)
	return w.String()
}

// SurvivedText says what was done, and what the admin has to do next.
func SurvivedText(s replica.Survival) string {
	return fmt.Sprintf("Node %s continues without %s. To restore redundancy, join new nodes: trinas token\n%s",
		s.Node, strings.Join(s.Without, ", "), restartText("These images are fenced. Stop their guests and start them again:", s))
}

// restartText lists, below a heading, the images whose guests have to be restarted; "": there are none.
func restartText(heading string, s replica.Survival) string {
	var b strings.Builder
	for _, v := range s.Volumes {
		for _, i := range v.Restart {
			fmt.Fprintf(&b, "  %s: %s, active on %s\n", v.Volume, i.Path, strings.Join(i.Nodes, ", "))
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return "\n" + heading + "\n" + b.String()
}

func outcomeText(v replica.Outcome, node string) string {
	on := strings.Join(v.Nodes, ", ")
	switch v.Fate {
	case replica.Forced:
		return fmt.Sprintf("continues with the replica on %s, and may lack writes%s", node, base.SinceText(" since ", v.Since))
	case replica.Incomplete:
		return fmt.Sprintf("stays blocked: the replica on %s is incomplete, %s. To use it anyway, name the volume", node, v.Reason)
	case replica.Elsewhere:
		return fmt.Sprintf("stays blocked: %s has a replica; run this command there too", on)
	case replica.Gone:
		return fmt.Sprintf("is lost: only %s had it. trinas rescue reads it there; trinas volume delete %s removes it", on, v.Volume)
	}
	return "continues, and loses nothing: a majority of its replicas is left"
}
