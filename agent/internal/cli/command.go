package cli

import (
	"errors"
	"fmt"
	"io"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// cli is what all commands share.
type cli struct {
	version     string
	out, errOut *term.Screen
	socket      string
	json        bool

	// client returns the agent that --socket names. It is closed when the command ends.
	client func() *control.Client
	// collect takes the results that print gets, while a command runs for several volumes.
	collect func(term.Result)
}

// New builds the command tree. Commands print results to out, and warnings and progress to errOut.
// They report version as the version of this program.
func New(version string, out, errOut io.Writer) *cobra.Command {
	c := &cli{version: version, out: term.NewScreen(out), errOut: term.NewErrorScreen(errOut)}
	c.client = sync.OnceValue(func() *control.Client { return control.NewClient(c.socket) })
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
	root.SetOut(c.out)
	root.SetErr(c.errOut)
	root.PersistentFlags().StringVar(&c.socket, "socket", config.Socket, "control `socket` of the agent to ask")
	root.PersistentFlags().BoolVar(&c.json, "json", false, "print JSON")
	root.Flags().BoolVarP(&showVersion, "version", "V", false, "print the version of this program")
	c.addCommands(root)
	c.applyConventions(root)
	hideAliases(root)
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
	group("setup", "Set up the cluster:",
		c.prepareCommand(), c.initCommand(), c.joinCommand(), c.tokenCommand(), c.nodeCommand(), c.poolCommand(),
		c.keysCommand(), c.checkCommand(), c.haCommand(), c.shutdownCommand(), c.agentCommand())
	group("volumes", "Manage volumes and their files:",
		c.volumeCommand(), c.imageCommand(), c.lsCommand(), c.dfCommand())
	group("protect", "Protect and restore guests:",
		c.trashCommand(), c.protectCommand(), c.pointsCommand(), c.restoreCommand(), c.mirrorCommand())
	group("monitor", "Monitor and measure:",
		c.statusCommand(), c.healthCommand(), c.eventsCommand(), c.loadCommand(), c.topCommand(), c.webCommand(),
		c.alertCommand(), c.benchCommand(), c.drillCommand())
	group("repair", "Repair:",
		c.verifyCommand(), c.rescueCommand(), c.wipeCommand(), c.reportCommand())
	group("program", "About this program:",
		c.versionCommand())
	root.SetHelpCommandGroupID("program")
	root.SetCompletionCommandGroupID("program")

	// These are hidden. The units and the package's scripts run them.
	root.AddCommand(c.doorCommand(), c.dataCommand(), c.mayRestartCommand(), c.mountedCommand(), loopCommand(), c.restoreHACommand())
	root.AddCommand(c.awaitStorageCommand(), c.awaitArmingCommand(), c.announceShutdownCommand(), c.awaitGuestsCommand(), c.awaitHAMasterCommand(), c.kernelSettingsCommand())
}

// help is what a command does that only has others under it; its Args refuse unknown ones.
func help(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// print writes a result as JSON if --json was given, and otherwise as text.
func (c *cli) print(what term.Result) error {
	if c.collect != nil {
		c.collect(what)
		return nil
	}
	if c.json {
		return c.out.JSON(what.Value, true)
	}
	_, err := io.WriteString(c.out, what.Text())
	return err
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
	v := c.version
	return c.print(term.Say(map[string]string{"version": v, "go": runtime.Version()}, "trinas %s (%s)\n", v, runtime.Version()))
}

// timeText is how commands print a moment.
func timeText(t time.Time) string { return t.Local().Format("2006-01-02 15:04:05") }

// confirm returns nil if --yes was given, or if the user agrees to what would happen.
func (c *cli) confirm(cmd *cobra.Command, yes bool, consequence string) error {
	if yes {
		return nil
	}
	typed, asked := term.Ask(cmd.InOrStdin(), c.errOut, text.Line(consequence)+". Continue? [y/N] ")
	switch {
	case !asked:
		return fmt.Errorf("%s: add --yes to proceed", consequence)
	case !strings.EqualFold(typed, "y") && !strings.EqualFold(typed, "yes"):
		return errors.New("nothing was changed: answer y, or add --yes")
	}
	return nil
}
