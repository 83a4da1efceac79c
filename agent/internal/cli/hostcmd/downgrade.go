package hostcmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/downgrade"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// notReadyForDowngrade is the exit status of trinas node prepare-downgrade if something prevents it.
const notReadyForDowngrade = base.ExitStatus(2)

func (c *Commands) NodePrepareDowngrade() *cobra.Command {
	var configPath string
	releases := replica.OlderReleases()
	cmd := &cobra.Command{
		Use:   "prepare-downgrade [RELEASE]",
		Short: "Prepare this node for an older release, while guests run",
		Long: `Prepares this node for RELEASE, by default ` + releases[0] + `, while guests run. It then says that the node
is ready, or names what prevents the downgrade. It changes no configuration and deletes nothing.

The node's volumes stop using operations that RELEASE does not know, and the node writes a
checkpoint of each volume. The command also checks the configuration file, the stored formats,
and Proxmox's storages and volume IDs.
For 0.5.0 or older it converts the block checksums, which reads all data of this node. The command
waits for five minutes, and the agent continues after that: repeat it until the node is ready.
The preparation lasts until the agent restarts. So a restart cancels it.

The package runs this command before a downgrade, and refuses that unless the node is ready.

The exit status is 0 if the node is ready, and 2 if it is not.`,
		Example: `  trinas node prepare-downgrade
  trinas node prepare-downgrade 0.3.0`,
		Args:      cobra.MaximumNArgs(1),
		ValidArgs: releases,
		RunE: func(cmd *cobra.Command, args []string) error {
			release := append(args, releases[0])[0]
			if !slices.Contains(releases, release) {
				return fmt.Errorf("%q is no earlier release: give one of %s", release, strings.Join(releases, ", "))
			}
			say := func(waitsFor string) { _ = c.ErrOut.Printf("Waiting for %s.\n", waitsFor) } // progress only
			answer := downgrade.Request{Release: release, ConfigFile: configPath, ConfigOptional: !cmd.Flags().Changed("config"),
				Agent: c.Client(), Waiting: say}.Prepare(cmd.Context())
			if err := c.Print(term.Show(answer, downgradeText)); err != nil || answer.Ready {
				return err
			}
			return notReadyForDowngrade
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	return cmd
}

func downgradeText(a downgrade.Answer) string {
	var text strings.Builder
	for _, w := range a.Warnings {
		fmt.Fprintf(&text, "Warning: %s.\n", w)
	}
	if a.Ready {
		return text.String() + "This node is ready for release " + a.Release + ".\n"
	}
	fmt.Fprintf(&text, "This node is not ready for release %s:\n", a.Release)
	for _, o := range a.Obstacles {
		fmt.Fprintf(&text, "  %s\n", o)
	}
	return text.String()
}
