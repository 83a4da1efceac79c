package hostcmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/disarm"
	"trinas/agent/internal/power"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
)

func (c *Commands) ShutdownCommand() *cobra.Command {
	var all, yes bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use:   "shutdown",
		Short: "Power this host off as part of the whole site, also with Proxmox HA",
		Long: `Prepares Proxmox HA for the shutdown of all hosts, and powers this one off. Have the UPS software
run it on every host, or run it once with --all. For a single host, use "systemctl poweroff", so
that HA can migrate its guests.

The command disarms HA. Before Proxmox VE 9.2, or if that takes too long, it replaces the policy
"migrate" by "failover". It always replaces "freeze". After the boot, any host undoes exactly these
changes.

It needs neither the agent nor a quorum. At the timeout, systemd kills the guests that still run on
this host, and forces the power off. The command asks only on a terminal, and cannot be cancelled
after that. If a step fails, it still powers this host off, and exits with 1.`,
		Example: `  trinas shutdown
  trinas shutdown --timeout 6m
  trinas shutdown --all`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			switch {
			case cmd.Flags().Changed("timeout") && timeout < time.Minute:
				return errors.New("--timeout is too short for guests to stop: give it at least 1m")
			case c.Socket != config.Socket:
				return errors.New("this command acts on the host, and not on an agent: leave out --socket")
			case os.Geteuid() != 0:
				return errors.New("only root can power a host off: run this as root")
			}
			consequence := "This stops the guests of this host, and powers it off"
			if all {
				consequence = "This stops all guests, and powers all Proxmox hosts off"
			}
			if err := c.Confirm(cmd, yes || !term.IsTerminal(cmd.InOrStdin()), consequence); err != nil {
				return err
			}
			signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // the caller may end first
			cfg := configForUnit()
			s := power.SiteShutdown{Host: c.haHost(cfg), All: all, DeadlineFile: power.DeadlineFile, Announcement: power.OfSite(c.Socket)}
			result, err := s.Run(context.WithoutCancel(cmd.Context()), cmp.Or(timeout, time.Duration(cfg.Node.ShutdownWait)+power.ShutdownMargin))
			return errors.Join(c.Print(term.Show(result, poweringOffText)), err)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "also power off the other hosts of the Proxmox cluster")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().DurationVar(&timeout, "timeout", 0, "force the power off after this `time` (default: node.shutdown_wait + 5m)")
	return cmd
}

// haHost also serves a witness that ignores Proxmox through pve.dir, because its host may run HA.
func (c *Commands) haHost(cfg config.Config) disarm.Host {
	dir := pve.Dir(cmp.Or(cfg.PVE.Dir, config.Default().PVE.Dir))
	return disarm.Host{Dir: dir, Name: strings.ToLower(pve.HostName()), Run: dir.Run, Say: c.tellConsole}
}

func poweringOffText(p power.PoweringOff) string {
	words := map[disarm.Outcome]string{
		disarm.Disarmed: "HA is disarmed, and protects no guest until after the boot.\n",
		disarm.Stops:    "HA stops its guests, and does not migrate them.\n",
	}[p.HA] + "Shutting down: " + base.OrNone(strings.Join(p.Hosts, ", ")) + ".\n"
	if !p.Deadline.IsZero() {
		words += "This host forces its power off at " + base.TimeText(p.Deadline) + ".\n"
	}
	return words
}

// RestoreHACommand is what trinas-ha.service runs.
func (c *Commands) RestoreHACommand() *cobra.Command {
	return &cobra.Command{
		Use:    "restore-ha",
		Short:  "Undo the changes of trinas shutdown to HA",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c.haHost(configForUnit()).Restore(cmd.Context(), func() time.Duration {
				var now unix.Timespec
				_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // the clock exists
				return time.Duration(now.Nano())
			})
			return nil
		},
	}
}
