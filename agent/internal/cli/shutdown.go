package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"trinas/agent/config"
	"trinas/agent/internal/disarm"
	"trinas/agent/internal/power"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
)

const (
	// shutdownMargin is the time that a host has by default beyond node.shutdown_wait.
	shutdownMargin = 5 * time.Minute
	// forcedOffTime is how long systemd may take to kill all processes at the deadline.
	forcedOffTime = 2 * time.Minute
	// hostCommandTimeout bounds pvesh and systemctl.
	hostCommandTimeout = 30 * time.Second
	// deadlineFile shortens the 30 minutes after which systemd forces the power off (systemd.unit(5)).
	deadlineFile = "/run/systemd/system/poweroff.target.d/trinas.conf"
)

func (c *cli) shutdownCommand() *cobra.Command {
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
			case c.socket != config.Socket:
				return errors.New("this command acts on the host, and not on an agent: leave out --socket")
			case os.Geteuid() != 0:
				return errors.New("only root can power a host off: run this as root")
			}
			consequence := "This stops the guests of this host, and powers it off"
			if all {
				consequence = "This stops all guests, and powers all Proxmox hosts off"
			}
			if err := c.confirm(cmd, yes || !term.IsTerminal(cmd.InOrStdin()), consequence); err != nil {
				return err
			}
			signal.Ignore(syscall.SIGHUP, syscall.SIGPIPE) // the caller may end first
			cfg := configForUnit()
			s := shutdown{host: c.haHost(cfg), all: all, deadlineFile: deadlineFile, announcement: power.OfSite(c.socket)}
			result, err := s.run(context.WithoutCancel(cmd.Context()), cmp.Or(timeout, time.Duration(cfg.Node.ShutdownWait)+shutdownMargin))
			return errors.Join(c.print(term.Show(result, poweringOffText)), err)
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "also power off the other hosts of the Proxmox cluster")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask")
	cmd.Flags().DurationVar(&timeout, "timeout", 0, "force the power off after this `time` (default: node.shutdown_wait + 5m)")
	return cmd
}

// haHost also serves a witness that ignores Proxmox through pve.dir, because its host may run HA.
func (c *cli) haHost(cfg config.Config) disarm.Host {
	dir := pve.Dir(cmp.Or(cfg.PVE.Dir, config.Default().PVE.Dir))
	return disarm.Host{Dir: dir, Name: strings.ToLower(pve.HostName()), Run: dir.Run, Say: c.tellConsole}
}

// poweringOff is the result of trinas shutdown.
type poweringOff struct {
	HA       disarm.Outcome `json:"ha"`
	Hosts    []string       `json:"hosts"`             // those that have begun to shut down
	Deadline time.Time      `json:"deadline,omitzero"` // of this host
}

func poweringOffText(p poweringOff) string {
	words := map[disarm.Outcome]string{
		disarm.Disarmed: "HA is disarmed, and protects no guest until after the boot.\n",
		disarm.Stops:    "HA stops its guests, and does not migrate them.\n",
	}[p.HA] + "Shutting down: " + orNone(strings.Join(p.Hosts, ", ")) + ".\n"
	if !p.Deadline.IsZero() {
		words += "This host forces its power off at " + timeText(p.Deadline) + ".\n"
	}
	return words
}

// shutdown is one run of trinas shutdown.
type shutdown struct {
	host         disarm.Host
	all          bool
	deadlineFile string
	announcement power.Announcement
}

// run takes each step, whatever has failed before it.
func (s shutdown) run(ctx context.Context, timeout time.Duration) (poweringOff, error) {
	result, deadline := poweringOff{Hosts: []string{}}, time.Now().Add(timeout)
	others, failures := s.otherHosts()
	succeeded := func(err error, consequence string) bool {
		if err != nil {
			failures = errors.Join(failures, fmt.Errorf("%w; %s", err, consequence))
		}
		return err == nil
	}
	succeeded(s.announcement.Publish(), "other hosts may not stay for this one")
	suspending, cancel := context.WithTimeout(ctx, min(disarm.SuspendTimeout, timeout/2))
	defer cancel()
	var err error
	result.HA, err = s.host.Suspend(suspending, others, deadline.Add(forcedOffTime))
	succeeded(err, "HA may hold the shutdown up until the timeout, or reset this host")

	answers := make([]<-chan error, len(others))
	for i, host := range others {
		answers[i] = s.start(ctx, "pvesh", "create", "/nodes/"+host+"/status", "--command", "shutdown")
	}
	for i, host := range others {
		if succeeded(<-answers[i], "run trinas shutdown on "+host) {
			result.Hosts = append(result.Hosts, host)
		}
	}
	if succeeded(s.setDeadline(ctx, deadline), "the timeout does not apply") {
		result.Deadline = deadline
	}
	if succeeded(<-s.start(ctx, "systemctl", "poweroff", "--ignore-inhibitors"), "power this host off by hand") {
		result.Hosts = append(result.Hosts, s.host.Name)
	} else {
		result.Deadline = time.Time{}
		succeeded(s.announcement.Withdraw(), "other hosts may wait for this one when they shut down")
	}
	return result, failures
}

// withTimeout leaves do behind if it hangs in the cluster file system, where no signal ends it.
func withTimeout(what string, do func() error) <-chan error {
	done := make(chan error, 2)
	timer := time.AfterFunc(hostCommandTimeout, func() { done <- fmt.Errorf("%s has not answered within %s", what, hostCommandTimeout) })
	go func() {
		done <- do()
		timer.Stop()
	}()
	return done
}

func (s shutdown) start(ctx context.Context, command string, args ...string) <-chan error {
	return withTimeout(command, func() error { return s.host.Run(ctx, command, args...) })
}

// otherHosts returns those that --all can reach, and an error for the rest.
func (s shutdown) otherHosts() (online []string, err error) {
	if !s.all {
		return nil, nil
	}
	var q pve.Quorum
	err = <-withTimeout(s.host.Dir.String(), func() (err error) {
		if q, err = s.host.Dir.Quorum(); err == nil && !s.host.Dir.Present() {
			err = errors.New("this is no Proxmox host")
		}
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("the other hosts are unknown: %w; run trinas shutdown on each", err)
	}
	for host := range q.Addresses {
		if !slices.Contains(q.Online, host) {
			err = errors.Join(err, fmt.Errorf("%s is offline in Proxmox; if it still runs, run trinas shutdown there", host))
		}
	}
	return slices.DeleteFunc(q.Online, func(host string) bool { return strings.EqualFold(host, s.host.Name) }), err
}

func (s shutdown) setDeadline(ctx context.Context, deadline time.Time) error {
	content := fmt.Sprintf("[Unit]\nJobTimeoutSec=%.0f\nJobTimeoutAction=poweroff-force\n", max(time.Until(deadline).Seconds(), 1))
	if err := errors.Join(os.MkdirAll(filepath.Dir(s.deadlineFile), 0o755), os.WriteFile(s.deadlineFile, []byte(content), 0o644)); err != nil {
		return err
	}
	return <-s.start(ctx, "systemctl", "daemon-reload")
}

// restoreHACommand is what trinas-ha.service runs.
func (c *cli) restoreHACommand() *cobra.Command {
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
