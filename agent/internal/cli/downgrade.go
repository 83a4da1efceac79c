package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
	"trinas/replica"
)

const (
	// notReadyForDowngrade is the exit status of trinas node prepare-downgrade if something prevents it.
	notReadyForDowngrade = exitStatus(2)
	// downgradeWait bounds the wait for the agent's steps. They continue after it.
	downgradeWait = 5 * time.Minute
	downgradePoll = 200 * time.Millisecond
)

// downgradeAnswer is the result of trinas node prepare-downgrade.
type downgradeAnswer struct {
	Release   string   `json:"release"`
	Ready     bool     `json:"ready"`
	Obstacles []string `json:"obstacles"`
	Warnings  []string `json:"warnings"`
}

func (c *cli) nodePrepareDowngrade() *cobra.Command {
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
			answer := c.prepareDowngrade(cmd.Context(), release, configPath, !cmd.Flags().Changed("config"))
			if err := c.print(term.Show(answer, downgradeText)); err != nil || answer.Ready {
				return err
			}
			return notReadyForDowngrade
		},
	}
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	return cmd
}

// prepareDowngrade asks the agent even if the configuration is an obstacle, so that the admin learns of
// all obstacles before editing anything.
func (c *cli) prepareDowngrade(ctx context.Context, release, configPath string, optional bool) downgradeAnswer {
	refused, err := config.CheckForRelease(configPath, optional, release)
	if err != nil {
		refused = []string{err.Error()}
	}
	if cfg, err := config.Load(configPath, optional); err == nil { // refused has the error
		refused = append(refused, storageObstacles(pve.Dir(cfg.PVE.Dir), release)...)
	}
	stored, err := c.awaitDowngrade(ctx, release)
	if err != nil {
		stored.Obstacles = []string{fmt.Sprintf("the stored formats are unknown: %v", err)}
	}
	obstacles := append(append([]string{}, stored.Obstacles...), refused...)
	warnings := append(releaseWarnings(release), stored.Warnings...)
	return downgradeAnswer{Release: release, Ready: len(obstacles) == 0, Obstacles: obstacles, Warnings: warnings}
}

// releaseWarnings returns what an admin loses with a release, whatever the node has stored.
func releaseWarnings(release string) []string {
	warnings, newestFirst := []string{}, replica.OlderReleases()
	for _, w := range []struct{ oldest, newest, text string }{
		{"0.3.0", "0.6.0", "cannot correctly restore a guest that was saved with block names (trinas-mode block), " +
			"and neither lists nor expires points of more than 64 disks. Delete such points first (trinas points delete)"},
		{"0.3.0", "0.5.0", "neither lists nor expires manual points and the points of guests in several volumes. " +
			"Delete them first (trinas points delete), or they keep their space until the volume is short of it"},
		{"0.3.0", "0.5.0", "cannot restore a mirror's copy that is in several volumes, and ignores the tag that excludes a disk"},
		{"0.3.0", "0.4.0", "cannot copy a bad block to a mirror. That also applies to this node's volumes while it is prepared"},
		{"0.4.0", "0.4.0", "can show muted problems again, and shows the previous restore test for a guest that could not be tested"},
		{"0.3.0", "0.3.0", "takes no points and makes no copies under the retention rule yearly. Remove that rule first"},
		{"0.3.0", "0.3.0", "lets a new guest push out the points and copies of an earlier one with its number"},
		{"0.1.0", "0.2.0", "needs this node's guests to be migrated away before you install it"},
		{"0.1.0", "0.1.0", "needs all nodes to stop using NBD: run pvesm set STORAGE --trinas-disks file, " +
			"and then stop or live-migrate every VM. Create no snapshot from now on"},
		{"0.1.0", "0.1.0", "accepts revoked keys, and cannot newly join a cluster whose keys were renewed. trinas node remove renews them"},
	} {
		if i := slices.Index(newestFirst, release); slices.Index(newestFirst, w.newest) <= i && i <= slices.Index(newestFirst, w.oldest) {
			warnings = append(warnings, "release "+release+" "+w.text)
		}
	}
	return warnings
}

// awaitDowngrade repeats the request until the agent is ready or has found an obstacle.
func (c *cli) awaitDowngrade(ctx context.Context, release string) (replica.Downgrade, error) {
	limit := time.After(downgradeWait)
	for told := ""; ; {
		d, err := c.client().PrepareDowngrade(ctx, release)
		if err != nil || len(d.Obstacles) > 0 || d.WaitsFor == "" {
			return d, err
		}
		if d.WaitsFor != told {
			told = d.WaitsFor
			_ = c.errOut.Printf("Waiting for %s.\n", told) // progress only
		}
		select {
		case <-time.After(downgradePoll):
		case <-limit:
			d.Obstacles = []string{fmt.Sprintf("the agent still waits for %s: see trinas health, and try again", told)}
			return d, nil
		case <-ctx.Done():
			return d, ctx.Err()
		}
	}
}

func downgradeText(a downgradeAnswer) string {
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
