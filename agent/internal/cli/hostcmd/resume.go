package hostcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/stopped"
	"trinas/agent/internal/term"
)

func (c *Commands) NodeResume() *cobra.Command {
	var configPath string
	cmd := &cobra.Command{
		Use:   "resume [DIR]",
		Short: "Continue as the node on this host's data disk, after a reinstallation",
		Long: `Recognizes the node in the data directory DIR, and continues as that node with its replicas and its
pools. Run it after the host's system disk was lost and reinstalled. Nothing is erased, and the node
only catches up on the writes that it has missed.

Give the host its old name, and mount the data disk and the pools' disks where they were, for
example with "trinas prepare". Without DIR, the command searches the mounted disks. It also gives
the files to the user trinas, whose ID may have changed. Repeat it for a pool whose disk you mount
later.

Settings in trinas.toml were on the system disk: set them again first.`,
		Example: `  trinas node resume
  trinas node resume /srv/trinas`,
		Args: cobra.MaximumNArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			cfg, err := loadValid(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			dir := ""
			if len(args) > 0 {
				if dir, err = base.AbsoluteDir("directory", args[0]); err != nil {
					return err
				}
			}
			result, err := stopped.Resume(cmd.Context(), setup.This(cfg, configPath), c.Client(), dir)
			if err != nil {
				return err
			}
			return c.Print(term.Show(result, resumedText))
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`, which names the data directory")
	return cmd
}

func resumedText(r stopped.Resumed) string {
	words := fmt.Sprintf("This host is node %s of cluster %s again, with its data in %s.\n", r.Node, r.Cluster, r.DataDir)
	if len(r.Pools) > 0 {
		words += fmt.Sprintf("Its pools: %s.\n", strings.Join(r.Pools, ", "))
	}
	if !r.Running {
		return words + "Start the agent: systemctl start trinas\n"
	}
	return words + "trinas status shows how it catches up.\n"
}
