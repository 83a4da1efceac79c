package hostcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/setup"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

func (c *Commands) NodeMoveData() *cobra.Command {
	var configPath string
	cmd := &cobra.Command{
		Use:   "move-data DIR",
		Short: "Move this node's data to another disk",
		Long: `Copies this node's identity, log and replicas to DIR, makes DIR its data directory, and deletes the
original. DIR must be empty, or missing from an existing directory. Sparse files stay sparse. The
node keeps its identity, and afterwards only catches up on the writes that it has missed. Named
pools stay where they are, with their replicas.

The agent must be stopped for the whole copy, so migrate this node's guests away first. Move one
node at a time.

The command can be interrupted at any point, also by a power failure. Repeat it to complete the
move. The old and the new directory are never both usable.

The new directory is recorded in /var/lib/trinas-state/trinas.auto.toml.`,
		Example: `  trinas node ok-to-stop --wait && systemctl stop trinas.socket trinas.service
  trinas node move-data /srv/trinas && systemctl start trinas`,
		Args: cobra.ExactArgs(1),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return nil, cobra.ShellCompDirectiveFilterDirs
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			to, err := base.AbsoluteDir("directory", args[0])
			if err != nil {
				return err
			}
			cfg, err := config.Load(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			line := base.NewProgress(c.ErrOut, c.JSON)
			move := setup.Move{To: to, OwnFiles: agentuser.OwnFiles(), Progress: func(done, total int64) {
				line.Say(fmt.Sprintf("copying %s: %d %%", text.Bytes(uint64(total)), 100*done/total))
			}}
			var moved setup.Moved
			err = agentuser.Do(configPath, cfg, to, func() (err error) {
				moved, err = setup.This(cfg, configPath).MoveData(cmd.Context(), move)
				return err
			})
			line.End()
			if err != nil {
				return err
			}
			return c.PrintWarned(term.Show(moved, movedText), moved.Warnings)
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`, which names the data directory")
	return cmd
}

func movedText(m setup.Moved) string {
	text := fmt.Sprintf("This node's data has moved from %s. Start the agent: systemctl start trinas\n", m.From)
	if len(m.Pools) > 0 {
		text += fmt.Sprintf("Its named pools stay where they are: %s.\n", strings.Join(m.Pools, ", "))
	}
	return text + "\n" + base.StorageText(m.Storage)
}
