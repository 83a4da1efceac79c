package cli

import (
	"io"
	"runtime"
	"sync"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/cli/clustercmd"
	"trinas/agent/internal/cli/hostcmd"
	"trinas/agent/internal/cli/imagecmd"
	"trinas/agent/internal/cli/monitorcmd"
	"trinas/agent/internal/cli/protectcmd"
	"trinas/agent/internal/term"
)

// cli has what concerns all commands, and those that belong to no group.
type cli struct{ *base.Env }

// New builds the command tree. Commands print results to out, and warnings and progress to errOut.
// They report version as the version of this program.
func New(version string, out, errOut io.Writer) *cobra.Command {
	c := &cli{&base.Env{Version: version, Out: term.NewScreen(out), ErrOut: term.NewErrorScreen(errOut)}}
	c.Client = sync.OnceValue(func() *control.Client { return control.NewClient(c.Socket) })
	var showVersion bool
	root := &cobra.Command{
		Use:   "trinas",
		Short: "Replicated storage for small Proxmox VE clusters",
		Long: `trinas keeps volumes on the disks of several nodes, and serves them on every node over NFS and NBD.
A write is acknowledged once a majority of the volume's nodes has it on disk.

To set up a cluster, run "trinas prepare" on each node, "trinas init" on the first, "trinas join" on
the others, and then "trinas volume create". "trinas health" says whether all is well. The manual is
in /usr/share/doc/trinas/docs, or below the PREFIX of "make install".

Where a command takes VOLUME|GUEST, a guest's number stands for its part of each volume that it
uses. The JSON then has one result for each volume, as it has for "trinas image list" without one.`,
		Example: `  trinas init --name office
  trinas volume create vms
  trinas status`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if showVersion {
				return c.printVersion()
			}
			return cmd.Help()
		},
	}
	root.SetOut(c.Out)
	root.SetErr(c.ErrOut)
	root.PersistentFlags().StringVar(&c.Socket, "socket", config.Socket, "control `socket` of the agent to ask")
	root.PersistentFlags().BoolVar(&c.JSON, "json", false, "print JSON")
	root.Flags().BoolVarP(&showVersion, "version", "V", false, "print the version of this program")
	c.addCommands(root)
	c.applyConventions(root)
	hideAliases(root)
	hideBoolValues(root)
	return root
}

// addCommands registers the commands in the groups in which the help lists them.
func (c *cli) addCommands(root *cobra.Command) {
	group := func(id, title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: id, Title: title})
		for _, cmd := range commands {
			cmd.GroupID = id
		}
		root.AddCommand(commands...)
	}
	cluster, host, images := &clustercmd.Commands{Env: c.Env}, &hostcmd.Commands{Env: c.Env}, &imagecmd.Commands{Env: c.Env}
	protection, monitoring := &protectcmd.Commands{Env: c.Env}, &monitorcmd.Commands{Env: c.Env}
	node := cluster.NodeCommand(host.NodePrepareDowngrade(), host.NodeMoveData(), host.NodeResume())
	group("setup", "Set up the cluster:",
		host.PrepareCommand(), cluster.InitCommand(), cluster.JoinCommand(), cluster.TokenCommand(), node, cluster.PoolCommand(),
		cluster.KeysCommand(), host.CheckCommand(), cluster.HACommand(), host.ShutdownCommand(), host.AgentCommand())
	group("volumes", "Manage volumes and their files:",
		cluster.VolumeCommand(), images.ImageCommand(), images.LsCommand(cluster.VolumeList()), monitoring.DFCommand())
	group("protect", "Protect and restore guests:",
		protection.TrashCommand(), protection.ProtectCommand(), protection.PointsCommand(), protection.RestoreCommand(), protection.MirrorCommand())
	group("monitor", "Monitor and measure:",
		monitoring.StatusCommand(), monitoring.HealthCommand(), monitoring.EventsCommand(), monitoring.LoadCommand(), monitoring.TopCommand(),
		monitoring.WebCommand(), host.AlertCommand(), monitoring.BenchCommand(), monitoring.DrillCommand())
	group("repair", "Repair:",
		cluster.VerifyCommand(), host.RescueCommand(), host.WipeCommand(), c.reportCommand())
	group("program", "About this program:",
		c.versionCommand())
	root.SetHelpCommandGroupID("program")
	root.SetCompletionCommandGroupID("program")

	// These are hidden. The units and the package's scripts run them.
	root.AddCommand(host.DoorCommand(), host.DataCommand(), host.MayRestartCommand(), host.MountedCommand(), hostcmd.LoopCommand(),
		host.RestoreHACommand(), host.AwaitStorageCommand(), host.AwaitArmingCommand(), host.AnnounceShutdownCommand(),
		host.AwaitGuestsCommand(), host.AwaitHAMasterCommand(), host.KernelSettingsCommand())
}

func (c *cli) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "version",
		Short:   "Print the version of this program",
		Example: `  trinas version`,
		Args:    cobra.NoArgs,
		RunE:    func(*cobra.Command, []string) error { return c.printVersion() },
	}
}

func (c *cli) printVersion() error {
	v := c.Version
	return c.Print(term.Say(map[string]string{"version": v, "go": runtime.Version()}, "trinas %s (%s)\n", v, runtime.Version()))
}
