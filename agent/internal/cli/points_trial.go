package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/points"
	"trinas/agent/pve"
	"trinas/replica/text"
)

func (c *cli) pointsTest() *cobra.Command {
	var t points.Tester
	var configPath, runDir string
	var all, clean bool
	cmd := &cobra.Command{
		Use:   "test [[MIRROR/]GUEST]",
		Short: "Start a throw-away copy of a guest, to see that a restore works",
		Long: `Restores the guest's newest point, or its newest copy in a mirror, under a temporary number on this
node. It starts that copy with its network links down, and without hook scripts, devices or
directories of the host. The original may keep running.

The result is "passed" if the guest agent answers, or if a container keeps running. For a VM without
a guest agent it is "started", which does not show that its system boots. The result is recorded,
and "trinas health" warns of "failed". A guest is not tested while the node lacks the memory for it.

The copy is then removed, also after a failure or an interrupt. After a crash of the node, the next
test or --clean removes it. trinas-test.timer runs --all once a week, if you enable it.`,
		Example: `  trinas points test 100
  trinas points test office/100 --timeout 10m
  trinas points test --all`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.completeFirst(guestNames),
		RunE: func(cmd *cobra.Command, guests []string) error {
			if (all || clean) == (len(guests) > 0) {
				return errors.New("give either a guest's number or --all: see trinas points")
			}
			cfg, err := config.LoadFile(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			t.Client, t.Proxmox = c.client(), pve.Dir(cfg.PVE.Dir)
			var cleanUp []string
			if self, err := os.Executable(); err == nil && !clean {
				cleanUp = []string{self, "points", "test", "--clean", "--socket", c.socket, "--run-dir", runDir}
				if cmd.Flags().Changed("config") {
					cleanUp = append(cleanUp, "--config", configPath)
				}
			}
			end, err := t.Begin(cmd.Context(), runDir, cleanUp)
			if err != nil {
				return err
			}
			defer end()
			if all {
				guests, err = points.Protected(cmd.Context(), t.Client)
			}
			return errors.Join(err, c.testGuests(cmd.Context(), &t, guests, all))
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "test all guests that have scheduled points or copies, in turn")
	cmd.Flags().BoolVar(&clean, "clean", false, "only remove the copies that earlier tests have left on this node")
	cmd.Flags().DurationVar(&t.Timeout, "timeout", 5*time.Minute, "how long a guest may take to answer")
	cmd.Flags().BoolVar(&t.Privileged, "privileged", false, "also start a mirror's privileged containers, whose root is root on the host")
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	cmd.MarkFlagsMutuallyExclusive("all", "clean")
	runDirFlag(cmd, &runDir)
	return cmd
}

// testGuests prints each result at once, and continues after a failure.
func (c *cli) testGuests(ctx context.Context, t *points.Tester, guests []string, all bool) (err error) {
	results, failed := []control.TestedGuest{}, 0
	for _, name := range guests {
		mirror, guest := splitGuest(name)
		result, obstacle := t.Test(ctx, mirror, guest)
		if !all || !errors.Is(obstacle, points.ErrTemplate) {
			err = errors.Join(err, obstacle)
		}
		if ctx.Err() != nil {
			break
		}
		if result.Result == "" {
			continue
		}
		if results = append(results, result); result.Result == control.TestFailed {
			failed++
		}
		if !c.json {
			err = errors.Join(err, c.out.Printf("Guest %s: %s (%s).\n", name, testWords(result.Test), result.Point))
		}
	}
	if c.json {
		err = errors.Join(err, c.out.JSON(results, true))
	}
	if failed > 0 {
		err = errors.Join(err, fmt.Errorf("the test has failed for %s: restore a copy with trinas restore --as, and look at its console", counted(failed, "guest")))
	}
	return err
}

func testWords(t control.Test) string {
	switch t.Result {
	case control.TestFailed:
		return "failed: " + t.Error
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
	return fmt.Sprintf("The last test of guest %s, at %s: %s\n", guest, timeText(t.Time), text.Line(testWords(t)))
}
