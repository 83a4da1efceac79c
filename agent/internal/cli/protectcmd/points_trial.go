package protectcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/points"
	"trinas/agent/pve"
	"trinas/replica/text"
)

const (
	// guestsUntested is the exit status if no test has failed, but a guest could not be tested.
	guestsUntested = base.ExitStatus(2)
	// nightlyBackupWait is how long --all waits for a backup that needs its copy. Giving up leaves the
	// remaining guests untested.
	nightlyBackupWait = 6 * time.Hour
)

func (c *Commands) pointsTest() *cobra.Command {
	var t points.Tester
	var configPath, runDir string
	var all, clean bool
	cmd := &cobra.Command{
		Use:   "test [[MIRROR/]GUEST]",
		Short: "Start a throw-away copy of a guest, to see that a restore works",
		Long: `Restores the guest's newest point, or its newest copy in a mirror, on this node. It starts that copy
with new MAC addresses, its network links down, empty CD drives, and without hook scripts, devices
or directories of the host. The original may keep running.

The copy's number is 999990000 plus this node's ID in corosync, or pve.test_vmid. Exclude it from
backup jobs for all guests.

The result is "passed" if the guest agent answers, or if a container keeps running. For a VM without
a guest agent it is "started", which does not show that its system boots. It is "untested" if
something other than the restore point is in the way, such as a lack of memory. The result is
recorded, and "trinas health" warns of "failed" and "untested".

The copy is then removed, also after a failure or an interrupt. If that is not possible, "trinas
health" warns, and trinas-test-clean.timer runs --clean until it is. trinas-test.timer runs --all
once a week, if you enable it.

The exit status is 1 if a test has failed, a copy is left or another error has occurred. Otherwise
it is 2 if a guest could not be tested.`,
		Example: `  trinas points test 100
  trinas points test office/100 --timeout 10m
  trinas points test --all`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, guests []string) error {
			if (all || clean) == (len(guests) > 0) {
				return errors.New("give either a guest's number or --all: see trinas points")
			}
			if t.Timeout <= 0 {
				return errors.New("--timeout must be positive: give a time such as 10m")
			}
			cfg, err := config.LoadFile(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			t.Client, t.Proxmox = c.Client(), pve.Dir(cfg.PVE.Dir)
			t.VMID, t.Tell = cfg.PVE.TestVMID, func(message string) { cmd.PrintErrln(message) }
			if all {
				t.BackupWait = nightlyBackupWait
			} else if !clean {
				t.BackupWait = t.Timeout
			}
			var cleanUp []string
			if self, err := os.Executable(); err == nil && !clean {
				cleanUp = []string{self, "points", "test", "--clean", "--socket", c.Socket, "--run-dir", runDir, "--task-dir", t.TaskDir}
				if cmd.Flags().Changed("config") {
					cleanUp = append(cleanUp, "--config", configPath)
				}
			}
			end, err := t.Begin(cmd.Context(), runDir, cleanUp)
			if clean && errors.Is(err, points.ErrBusy) {
				t.Tell("A test is running on this node, and removes the copies itself.")
				return nil
			} else if err != nil {
				return err
			}
			defer end()
			if all {
				guests, err = points.Protected(cmd.Context(), t.Client)
			}
			if len(guests) == 0 {
				t.Clean(cmd.Context())
			}
			untested, testErr := c.testGuests(cmd.Context(), &t, guests, all)
			if err = errors.Join(err, testErr, t.Left()); err == nil && untested {
				return guestsUntested
			}
			return err
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "test all guests that have scheduled points or copies, in turn")
	cmd.Flags().BoolVar(&clean, "clean", false, "only remove the copies that earlier tests have left on this node")
	cmd.Flags().DurationVar(&t.Timeout, "timeout", 5*time.Minute, "how long a guest may take to start, and then to answer")
	cmd.Flags().BoolVar(&t.Privileged, "privileged", false, "also start a mirror's privileged containers, whose root is root on the host")
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	cmd.Flags().StringVar(&t.TaskDir, "task-dir", points.TaskDir, "`directory` with Proxmox's list of tasks, which shows running backups")
	cmd.MarkFlagsMutuallyExclusive("all", "clean")
	runDirFlag(cmd, &runDir)
	return cmd
}

// testGuests prints each result at once, and continues after a failure.
func (c *Commands) testGuests(ctx context.Context, t *points.Tester, guests []string, all bool) (untested bool, err error) {
	results, failed := []points.Result{}, 0
	for _, name := range guests {
		if ctx.Err() != nil {
			untested = true
			break
		}
		mirror, guest := base.SplitGuest(name)
		result, testErr := t.Test(ctx, mirror, guest)
		if err = errors.Join(err, testErr); result.Result == "" || all && result.Template {
			continue
		}
		if results = append(results, result); result.Result == control.TestFailed {
			failed++
		}
		untested = untested || result.Result == control.TestUntested
		if !c.JSON {
			err = errors.Join(err, c.printTest(name, result))
		}
	}
	if c.JSON {
		err = errors.Join(err, c.Out.JSON(results, true))
	}
	if failed > 0 {
		err = errors.Join(err, fmt.Errorf("the test has failed for %s: restore a copy with trinas restore --as, and look at its console", counted(failed, "guest")))
	}
	return untested, err
}

func (c *Commands) printTest(name string, r points.Result) error {
	err := c.Out.Printf("Guest %s: %s (%s).\n", name, testWords(r.Test), r.Point)
	for _, note := range r.Notes {
		err = errors.Join(err, c.Out.Printf("  %s\n", note))
	}
	for _, line := range r.LeftOut {
		err = errors.Join(err, c.Out.Printf("  The test leaves out %q.\n", line))
	}
	return err
}

func testWords(t control.Test) string {
	switch t.Result {
	case control.TestFailed:
		return "failed: " + t.Error
	case control.TestUntested:
		return "could not be tested: " + t.Error
	case control.TestStarted:
		return "started, and has no guest agent to ask"
	}
	return fmt.Sprintf("%s after %.1f s", t.Result, t.TookSec)
}

// lastTestCell is a test in a table.
func lastTestCell(t control.Test) string {
	if t.Result == "" {
		return "-"
	}
	return t.Result + " " + t.Time.Local().Format(time.DateOnly)
}

// lastTestLine is "" for a guest that was never tested.
func lastTestLine(guest string, t control.Test) string {
	if t.Result == "" {
		return ""
	}
	return fmt.Sprintf("The last test of guest %s, at %s: %s\n", guest, base.TimeText(t.Time), text.Line(testWords(t)))
}
