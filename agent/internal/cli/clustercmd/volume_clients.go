package clustercmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/volume"
)

// This file has the commands about who may use a volume besides the nodes.

func (c *Commands) volumeAllow() *cobra.Command {
	var readOnly bool
	var squash string
	cmd := &cobra.Command{
		Use:   "allow VOLUME CLIENT",
		Short: "Let other hosts mount a volume",
		Long: `Lets CLIENT mount VOLUME. CLIENT is an address or a network, such as 192.0.2.0/24. The hosts can
mount from any node that has a suitable address in nfs.listen. The nodes themselves need no rule.

A new rule for the same CLIENT replaces the old one. If several rules match a host, the one with the
longest prefix applies. All nodes must run a version that has this command.

The hosts must mount with vers=3,nolock,lookupcache=none,actimeo=0. trinas keeps no locks for them,
and they have to see other hosts' changes at once. Proxmox's own storage type nfs needs --squash
none, because it creates its directories as root.`,
		Example: `  trinas volume allow vms 198.51.100.0/24 --squash none
  trinas volume allow isos 198.51.100.7 --read-only`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			rule, err := c.Client().Allow(cmd.Context(), args[0], args[1], readOnly, volume.Squash(squash))
			if err != nil {
				return err
			}
			return c.Print(term.Say(rule, "Volume %s may be mounted by %s.\n", args[0], rule))
		},
	}
	cmd.Flags().BoolVar(&readOnly, "read-only", false, "allow reading only")
	cmd.Flags().StringVar(&squash, "squash", string(volume.SquashRoot),
		"which of the client's `users` become nobody (65534): root, none or all")
	// The flag was defined in the line above.
	_ = cmd.RegisterFlagCompletionFunc("squash", cobra.FixedCompletions(
		[]string{string(volume.SquashRoot), string(volume.SquashNone), string(volume.SquashAll)}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func (c *Commands) volumeDeny() *cobra.Command {
	return &cobra.Command{
		Use:   "deny VOLUME CLIENT",
		Short: "Remove a rule of trinas volume allow",
		Long: `Removes the rule for CLIENT. Its hosts get "permission denied" from their next request on, unless a
rule for a larger network matches them. Their cached writes are lost, so unmount there first.`,
		Example:           `  trinas volume deny vms 198.51.100.0/24`,
		Args:              cobra.ExactArgs(2),
		ValidArgsFunction: c.completeClient,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().Deny(cmd.Context(), args[0], args[1]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"volume": args[0], "denied": args[1]}, "Volume %s has no rule for %s any more.\n", args[0], args[1]))
		},
	}
}

func (c *Commands) volumeShow() *cobra.Command {
	return &cobra.Command{
		Use:               "show VOLUME",
		Short:             "Show a volume's replicas and settings, and who may mount it",
		Example:           `  trinas volume show vms`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			v, err := base.VolumeOf(cmd.Context(), c.Client(), args[0])
			if err != nil {
				return err
			}
			return c.Print(term.Show(v, VolumeText))
		},
	}
}

// VolumeText has a line for each replica, each setting and each rule.
func VolumeText(v replica.VolumeStatus) string {
	w := term.NewTable()
	base.ReplicaLines(w, v)
	base.FreeSpaceLine(w, v)
	if v.PrimaryReasonText != "" {
		w.Printf("%s is the primary because %s.\n", v.Primary, v.PrimaryReasonText)
	}
	for _, key := range slices.Sorted(maps.Keys(v.Settings)) {
		w.Printf("%s: %s\n", key, v.Settings[key])
	}
	base.PoolMoveLines(w, v)
	fmt.Fprintln(w)
	if len(v.Clients) == 0 {
		w.Printf("Only the nodes themselves may mount it. Let others: trinas volume allow %s CLIENT\n", v.Name)
	} else {
		fmt.Fprintln(w, "CLIENT\tACCESS\tSQUASHED")
	}
	for _, r := range v.Clients {
		access := "read-write"
		if r.ReadOnly {
			access = "read-only"
		}
		w.Printf("%s\t%s\t%s\n", volume.ClientText(r.Client), access, r.Squash)
	}
	return w.String()
}

// clientSummary names one client, or counts several.
func clientSummary(rules []volume.Rule) string {
	switch len(rules) {
	case 0:
		return "-"
	case 1:
		return volume.ClientText(rules[0].Client)
	}
	return fmt.Sprintf("%d rules", len(rules))
}

func (c *Commands) completeClient(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(args) != 1 {
		return c.CompleteVolume(cmd, args, prefix)
	}
	var clients []string
	for _, v := range c.StatusForCompletion(cmd).Volumes {
		if v.Name != args[0] {
			continue
		}
		for _, r := range v.Clients {
			clients = append(clients, volume.ClientText(r.Client))
		}
	}
	return clients, cobra.ShellCompDirectiveNoFileComp
}
