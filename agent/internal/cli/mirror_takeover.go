package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/agent/pve"
)

// takeover is one run of trinas mirror takeover.
type takeover struct {
	*cli
	client  *control.Client
	proxmox pve.Dir
	request control.RestoreRequest // for every guest
	result  takeoverResult
}

type takeoverResult struct {
	// Unreachable says why the source could not hand the guests over, if it was asked.
	Unreachable string       `json:"unreachable,omitempty"`
	Guests      []takenGuest `json:"guests"`
	Notes       []string     `json:"notes,omitempty"`
}

type takenGuest struct {
	control.Restored
	AsOf    time.Time `json:"as_of,omitzero"` // until when the source had no newer data
	Started bool      `json:"started,omitempty"`
	Error   string    `json:"error,omitempty"`
}

func (c *cli) mirrorTakeover() *cobra.Command {
	var guests []string
	var at, configPath string
	var yes, force, start bool
	t := takeover{cli: c, request: control.RestoreRequest{Takeover: true}}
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

Entries of a configuration that give access to the host, such as args, hookscript, devices and bind
mounts, are left out. --start starts the guests that were running at the source. --at is as for
"trinas restore".`,
		Example: `  trinas mirror takeover office --bridge vmbr0=vmbr1 --start
  trinas mirror takeover office --guest 100 --at "2026-12-24 09:00" --force`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			ctx := cmd.Context()
			if t.request.At, t.request.From, err = parseAt(at, time.Now()); err != nil {
				return err
			}
			cfg, err := config.Load(configPath, !cmd.Flags().Changed("config"))
			if err != nil {
				return err
			}
			t.client, t.proxmox, t.request.Mirror = c.client(), pve.Dir(cfg.PVE.Dir), args[0]
			defer t.client.Close()
			if err := t.plan(ctx, guests, at == ""); err != nil {
				return err
			}
			if ready := t.ready(); t.request.DryRun || len(ready) == 0 {
				return t.report("would be")
			} else if err := c.confirm(cmd, yes, fmt.Sprintf("%s would run here instead of at %s (%s)", counted(len(ready), "guest"), args[0], strings.Join(ready, ", "))); err != nil {
				return err
			}
			if !force {
				if err := t.handOver(ctx, at != ""); err != nil {
					return err
				}
			}
			if t.restore(ctx); start {
				t.start(ctx)
			}
			return t.report("is")
		},
	}
	cmd.Flags().StringSliceVar(&guests, "guest", nil, "take over only the guests with these `numbers`")
	cmd.Flags().StringVar(&at, "at", "", "the `time`, age or ID of the copies to use")
	cmd.Flags().BoolVar(&start, "start", false, "start the guests that were running")
	cmd.Flags().BoolVar(&force, "force", false, "do not ask the source, even if it would answer")
	cmd.Flags().BoolVar(&t.request.Stopped, "stopped", false, "returning guests are not running here, even if a power failure has left their disks active")
	copyFlags(cmd, &t.request)
	cmd.Flags().BoolVar(&t.request.DryRun, "dry-run", false, "only show what would be taken over")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().StringVar(&configPath, "config", config.Path, "configuration `file`")
	return cmd
}

// copyFlags adds the flags that adapt a mirror's guest to this site.
func copyFlags(cmd *cobra.Command, req *control.RestoreRequest) {
	cmd.Flags().StringToStringVar(&req.Bridges, "bridge", nil, "replace the source's network bridges, as `OLD=NEW`")
	cmd.Flags().Lookup("bridge").DefValue = ""
	cmd.Flags().BoolVar(&req.Privileged, "privileged", false, "allow a mirror's privileged containers, whose root is root on the host")
}

// plan finds out which guests can be taken over. Without names, those are all that the source still has.
func (t *takeover) plan(ctx context.Context, names []string, newest bool) error {
	all, err := t.client.Mirrors(ctx)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(all.Mirrors, func(m control.Mirror) bool { return m.Name == t.request.Mirror || m.ID == t.request.Mirror })
	if at < 0 {
		return fmt.Errorf("no mirror is named %.64q: see trinas mirror status", t.request.Mirror)
	}
	m := all.Mirrors[at]
	if len(m.Guests) == 0 {
		return fmt.Errorf("mirror %s has no guests: %s", m.Name, cmp.Or(m.Error, "see trinas mirror status"))
	}
	for _, name := range names {
		if !slices.ContainsFunc(m.Guests, func(g control.MirroredGuest) bool { return g.Guest == name }) {
			return fmt.Errorf("mirror %s has no guest %.20q: see trinas mirror status", m.Name, name)
		}
	}
	t.result.Guests = []takenGuest{}
	for _, g := range m.Guests {
		if len(names) > 0 && !slices.Contains(names, g.Guest) {
			continue
		}
		if len(names) == 0 && g.State == control.GuestRemoved {
			t.result.Notes = append(t.result.Notes, fmt.Sprintf("Guest %s is left out, because the source has removed it. --guest %[1]s takes it over.", g.Guest))
			continue
		}
		each := takenGuest{}
		each.Restored, err = t.dryRun(ctx, g.Guest)
		if each.Guest = g.Guest; newest {
			each.AsOf = g.AsOf
		}
		if g.State == control.GuestTakenOver && errors.Is(err, control.ErrGuestExists) {
			t.result.Notes = append(t.result.Notes, fmt.Sprintf("Guest %s was taken over before.", g.Guest))
			continue
		} else if err != nil {
			each.Error = err.Error()
		}
		t.result.Guests = append(t.result.Guests, each)
	}
	return ctx.Err()
}

func (t *takeover) dryRun(ctx context.Context, guest string) (control.Restored, error) {
	req := t.request
	req.Guest, req.DryRun = guest, true
	return t.client.Restore(ctx, req)
}

// ready returns the guests for which nothing has failed.
func (t *takeover) ready() (guests []string) {
	for _, g := range t.result.Guests {
		if g.Error == "" {
			guests = append(guests, g.Guest)
		}
	}
	return guests
}

// handOver has the source block the guests, and waits for their last changes.
func (t *takeover) handOver(ctx context.Context, noPull bool) error {
	state, err := t.awaitJob(ctx, "pulled", control.MirrorJob{Guests: t.ready(), NoPull: noPull}, func(ctx context.Context, job control.MirrorJob) (control.MirrorJobState, error) {
		return t.client.HandOver(ctx, t.request.Mirror, job)
	})
	t.result.Unreachable = state.Unreachable
	for _, pulled := range state.Guests {
		g := &t.result.Guests[slices.IndexFunc(t.result.Guests, func(g takenGuest) bool { return g.Guest == pulled.Guest })]
		if pulled.Error != "" {
			g.Error = fmt.Sprintf("guest %s: its last changes cannot be pulled, and the source keeps it blocked: %s; repeat the takeover, with --force to do without them", g.Guest, pulled.Error)
		} else if !noPull {
			g.AsOf = state.Since
		}
	}
	return err
}

// restore plans each guest again, because it may have a newer copy by now.
func (t *takeover) restore(ctx context.Context) {
	for i, g := range t.result.Guests {
		if g.Error != "" {
			continue
		}
		done, err := t.dryRun(ctx, g.Guest)
		if err == nil {
			req := t.request
			req.Guest, req.From = g.Guest, done.From
			done, err = restoreGuest(ctx, t.client, t.proxmox, req, done)
		}
		if err != nil {
			t.result.Guests[i].Error = err.Error()
		} else {
			t.result.Guests[i].Restored = done
		}
	}
}

const (
	startsAtOnce = 4
	// stoppedForTakeover is how long before the newest copy a guest may have been shut down.
	stoppedForTakeover = time.Hour
)

func (t *takeover) start(ctx context.Context) {
	var newest time.Time
	for _, g := range t.result.Guests {
		if g.Time.After(newest) {
			newest = g.Time
		}
	}
	var starts errgroup.Group
	starts.SetLimit(startsAtOnce)
	for i := range t.result.Guests {
		g := &t.result.Guests[i]
		wasRunning := g.LastRunning.Equal(g.Time) || newest.Sub(g.LastRunning) < stoppedForTakeover
		switch {
		case g.Error != "" || !wasRunning:
		case g.Config == nil || !t.proxmox.Present():
			g.Notes = append(g.Notes, "It has no configuration in Proxmox, so it is not started.")
		case g.Config.Value("template") != "1":
			starts.Go(func() error {
				err := t.proxmox.Run(ctx, map[string]string{"vm": "qm", "ct": "pct"}[g.Config.Kind], "start", g.Guest)
				if g.Started = err == nil; err != nil {
					g.Error = fmt.Sprintf("guest %s is taken over, but does not start: %v", g.Guest, err)
				}
				return nil
			})
		}
	}
	_ = starts.Wait() // each guest has its own error
}

// report fails if any guest has.
func (t *takeover) report(verb string) error {
	if err := t.print(term.Show(t.result, func(r takeoverResult) string { return takeoverText(r, verb) })); err != nil {
		return err
	}
	if failed := len(t.result.Guests) - len(t.ready()); failed > 0 {
		return fmt.Errorf("the takeover has failed for %s: fix the cause, and repeat it", counted(failed, "guest"))
	}
	return nil
}

func takeoverText(r takeoverResult, verb string) string {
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
		if g.Time.After(g.AsOf) {
			g.AsOf = g.Time
		}
		fmt.Fprintf(&b, "Guest %s %s %s with its state of %s.\n", g.Guest, verb, what, timeText(g.AsOf))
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

func (c *cli) mirrorUndoTakeover() *cobra.Command {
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
		ValidArgsFunction: c.completeFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.confirm(cmd, yes, "the guests could then run at both sites at once"); err != nil {
				return err
			}
			client := c.client()
			defer client.Close()
			undone, err := client.UndoTakeover(cmd.Context(), args[0], guests)
			if err != nil {
				return err
			}
			return c.print(term.Say(map[string][]string{"guests": undone}, "This site has forgotten the takeover of %s.\n", strings.Join(undone, ", ")))
		},
	}
	cmd.Flags().StringSliceVar(&guests, "guest", nil, "only for the guests with these `numbers`")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}
