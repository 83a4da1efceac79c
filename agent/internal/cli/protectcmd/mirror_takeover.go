package protectcmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/takeover"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
)

func (c *Commands) mirrorTakeover() *cobra.Command {
	var guests []string
	var at, configPath string
	var yes, force, start bool
	t := takeover.Run{Request: control.RestoreRequest{Takeover: true}}
	cmd := &cobra.Command{
		Use:   "takeover MIRROR",
		Short: "Run a mirror's guests at this site",
		Long: `Turns the newest copies into guests of this node, with their own numbers. It copies no data.

If the source answers, its guests must be stopped, and their last changes are pulled first. If it
does not answer, or with --force, the changes since the newest copies are lost. Either way the
source refuses to start these guests once it has heard of the takeover. It stops none that is
running.

A guest whose number is in use here is left out, unless it returns to the site that it was taken
from. Then it replaces the older guest, whose state is kept as an undo point for three days.

A guest that the source has removed is taken over only with --guest, also if a guest that cannot be
mirrored has got its number since.

Entries of a configuration that give access to the host, such as args, hookscript, devices and bind
mounts, are left out. --start starts the guests that were running at the source. --at is as for
"trinas restore".`,
		Example: `  trinas mirror takeover office --bridge vmbr0=vmbr1 --start
  trinas mirror takeover office --guest 100 --at "2026-12-24 09:00" --force`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			ctx := cmd.Context()
			if t.Request.At, t.Request.From, err = base.ParseAt(at, time.Now()); err != nil {
				return err
			}
			cfg, err := config.Load(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			client := c.Client()
			t.Client, t.Proxmox, t.Request.Mirror = client, pve.Dir(cfg.PVE.Dir), args[0]
			t.AwaitHandOver = func(ctx context.Context, job control.MirrorJob) (control.MirrorJobState, error) {
				return c.awaitJob(ctx, "pulled", job, func(ctx context.Context, job control.MirrorJob) (control.MirrorJobState, error) {
					return client.HandOver(ctx, args[0], job)
				})
			}
			if err := t.Plan(ctx, guests, at == ""); err != nil {
				return err
			}
			if ready := t.Ready(); t.Request.DryRun || len(ready) == 0 {
				return c.reportTakeover(&t, "would be")
			} else if err := c.Confirm(cmd, yes, fmt.Sprintf("%s would run here instead of at %s (%s)", counted(len(ready), "guest"), args[0], strings.Join(ready, ", "))); err != nil {
				return err
			}
			if !force {
				if err := t.HandOver(ctx, at != ""); err != nil {
					return err
				}
			}
			if t.Restore(ctx); start {
				t.Start(ctx)
			}
			return c.reportTakeover(&t, "is")
		},
	}
	cmd.Flags().StringSliceVar(&guests, "guest", nil, "take over only the guests with these `numbers`")
	cmd.Flags().StringVar(&at, "at", "", "the `time`, age or ID of the copies to use")
	cmd.Flags().BoolVar(&start, "start", false, "start the guests that were running")
	cmd.Flags().BoolVar(&force, "force", false, "do not ask the source, even if it would answer")
	cmd.Flags().BoolVar(&t.Request.Stopped, "stopped", false, "returning guests are not running here, even if a power failure has left their disks active")
	copyFlags(cmd, &t.Request, &t.Allowed)
	cmd.Flags().BoolVar(&t.Request.DryRun, "dry-run", false, "only show what would be taken over")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	return cmd
}

// copyFlags adds the flags that a restore and a takeover share.
func copyFlags(cmd *cobra.Command, req *control.RestoreRequest, allowed *[]string) {
	cmd.Flags().StringArrayVar(allowed, "allow", nil, "confirm this `line` of the configuration, which gives access to the host")
	cmd.Flags().StringToStringVar(&req.Bridges, "bridge", nil, "replace the source's network bridges, as `OLD=NEW`")
	cmd.Flags().Lookup("bridge").DefValue = ""
	cmd.Flags().BoolVar(&req.Replace, "replace", false, "replace another guest that has got the number since")
	cmd.Flags().BoolVar(&req.SharedDisks, "shared-disks", false, "also roll back disks that belong to another number, or that another guest has")
	cmd.Flags().BoolVar(&req.Partial, "partial", false, "restore a guest even if one of its disks is gone, or its volume is down")
	cmd.Flags().BoolVar(&req.Privileged, "privileged", false, "allow privileged containers, whose root is root on the host")
}

// reportTakeover prints the result, and fails if any guest has failed.
func (c *Commands) reportTakeover(t *takeover.Run, verb string) error {
	if err := c.Print(term.Show(t.Result, func(r takeover.Result) string { return takeoverText(r, verb) })); err != nil {
		return err
	}
	if failed := len(t.Result.Guests) - len(t.Ready()); failed > 0 {
		return fmt.Errorf("the takeover has failed for %s: fix the cause, and repeat it", counted(failed, "guest"))
	}
	if slices.ContainsFunc(t.Result.Guests, func(g takeover.Guest) bool { return len(g.Missing) > 0 }) {
		return restoreIncomplete
	}
	return nil
}

func takeoverText(r takeover.Result, verb string) string {
	var b strings.Builder
	if r.Unreachable != "" {
		fmt.Fprintf(&b, "No last changes were pulled: %s\nMake sure that the guests do not run there.\n", r.Unreachable)
	}
	for _, g := range r.Guests {
		if g.Error != "" {
			fmt.Fprintf(&b, "Failed: %s\n", g.Error)
			continue
		}
		what := "taken over"
		if g.Started {
			what = "started"
		}
		if g.AsOf.IsZero() || g.Time.After(g.AsOf) && !isFuture(g.Time, time.Now()) {
			g.AsOf = g.Time
		}
		fmt.Fprintf(&b, "Guest %s %s %s with its state of %s.\n", g.Guest, verb, what, base.TimeText(g.AsOf))
		for _, note := range g.Notes {
			fmt.Fprintf(&b, "  %s\n", note)
		}
		if g.Undo != "" {
			fmt.Fprintf(&b, "  Its older state here stays for three days: trinas restore %s --at %s --as NUMBER\n", g.Guest, g.Undo)
		}
	}
	for _, note := range r.Notes {
		fmt.Fprintln(&b, note)
	}
	return b.String()
}

func (c *Commands) mirrorUndoTakeover() *cobra.Command {
	var guests []string
	var yes bool
	cmd := &cobra.Command{
		Use:   "undo-takeover MIRROR|OFFER",
		Short: "Forget a takeover at this site",
		Long: `At the source, this allows the guests to start again from their older disks. What they have written
at the other site stays there. At the mirror, it resumes their copies.

To give up a takeover, stop the guests at the mirror's site, and run this there and then at the
source. To bring the guests back with their changes, see "trinas mirror offer --back" instead.`,
		Example:           `  trinas mirror undo-takeover far --guest 100`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Confirm(cmd, yes, "the guests could then run at both sites at once"); err != nil {
				return err
			}
			undone, err := c.Client().UndoTakeover(cmd.Context(), args[0], guests)
			if err != nil {
				return err
			}
			return c.Print(term.Say(map[string][]string{"guests": undone}, "This site has forgotten the takeover of %s.\n", strings.Join(undone, ", ")))
		},
	}
	cmd.Flags().StringSliceVar(&guests, "guest", nil, "only for the guests with these `numbers`")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
