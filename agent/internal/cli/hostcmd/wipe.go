package hostcmd

import (
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/stopped"
	"trinas/agent/internal/term"
)

func (c *Commands) WipeCommand() *cobra.Command {
	var w stopped.Wipe
	var configPath string
	run := func() error {
		wiped, err := w.Run()
		if err != nil {
			return err
		}
		return c.printWiped(w.DataDir, wiped)
	}
	cmd := &cobra.Command{
		Use:   "wipe",
		Short: "Permanently delete this node's replicas and identity",
		Long: `Deletes this node's identity, log and replicas from its data directory and its named pools, and the
copy of its identity from the state directory. Without --yes it only shows what would be lost. Stop
the agent first: systemctl stop trinas.socket trinas.service.

Volumes stay on the other nodes. If a volume has its only replica here, you also need --force. The
cluster still counts the node as a member that is down, until you replace or remove it.

With a witness, this node may have a volume's only current copy, and wipe cannot find that out. So
first check that "trinas status" on another node shows a primary for each volume.

The configuration and other files in the directories stay. So does a pool whose disk is missing or
fails, with a warning. An interrupted wipe is completed by the next wipe, and once the identity is
gone also by init or join.`,
		Example: `  trinas wipe
  trinas wipe --yes n3`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(configPath, !cmd.Flags().Changed("config"))
			switch {
			case w.DataDir == "" && err != nil:
				return err
			case w.DataDir == "":
				w.DataDir, w.StateDir = cfg.DataDir, stateDirOf(cmd, cfg)
				return agentuser.Do(configPath, cfg, "", run)
			case err == nil && filepath.Clean(w.DataDir) == filepath.Clean(cfg.DataDir) && !cmd.Flags().Changed("config"):
				w.StateDir = cfg.StateDir
				return agentuser.Do(configPath, cfg, "", run)
			}
			if owner, ok := grant.OwnerOf(w.DataDir); ok {
				return owner.Do(run)
			}
			return run()
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`, which names the data directory")
	cmd.Flags().StringVar(&w.DataDir, "data-dir", "", "data `directory` (default: data_dir of the configuration)")
	cmd.Flags().StringVar(&w.Yes, "yes", "", "confirm by giving this node's `name`")
	cmd.Flags().BoolVar(&w.Force, "force", false, "wipe even if a volume has no replica on another node")
	return cmd
}

// printWiped says what was deleted, and warns of each pool that is left.
func (c *Commands) printWiped(dataDir string, wiped stopped.Wiped) error {
	what, pools := wiped.What, wiped.Pools
	if what == "" {
		return c.Print(term.Say(map[string]any{"wiped": false, "data_dir": dataDir}, "%s holds nothing of trinas.\n", dataDir))
	}
	var warnings []string
	for _, p := range pools {
		if p.Error == "" {
			what += fmt.Sprintf(", and pool %s in %s", p.Name, p.Dir)
		} else {
			warnings = append(warnings, fmt.Sprintf("pool %s was not deleted: %s; its disk may still hold guests' data: delete %s by hand, or erase that disk",
				p.Name, p.Error, p.Dir))
		}
	}
	result := map[string]any{"wiped": true, "data_dir": dataDir}
	if len(pools) > 0 {
		result["pools"] = pools
	}
	return c.PrintWarned(term.Say(result, "Deleted: %s.\n", what), warnings)
}
