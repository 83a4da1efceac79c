// Package takeover turns a mirror's copies into guests of this site. It also writes the configuration of
// any restored guest into Proxmox.
//
// It must never unlock a guest whose disks may be partly restored. Floor 6.
package takeover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"trinas/agent/control"
	"trinas/agent/pve"
)

// Client is the part of control.Client that this package uses.
type Client interface {
	Status(ctx context.Context) (control.Status, error)
	Mirrors(ctx context.Context) (control.Mirrors, error)
	Restore(ctx context.Context, req control.RestoreRequest) (control.Restored, error)
}

// Run is one takeover. Call Plan, HandOver, Restore and Start in that order. HandOver and Start are
// optional. A failure of one guest is recorded in Result, and leaves the others alone.
type Run struct {
	Client  Client
	Proxmox pve.Dir
	Request control.RestoreRequest // for every guest
	Allowed []string               // as for CheckConfig
	// AwaitHandOver repeats control.Client.HandOver until no guest is pending.
	AwaitHandOver func(context.Context, control.MirrorJob) (control.MirrorJobState, error)

	Result Result
}

// Result is what a takeover has done, or would do. Its JSON is the command's output.
type Result struct {
	// Unreachable says why the source could not hand the guests over, if it was asked.
	Unreachable string   `json:"unreachable,omitempty"`
	Guests      []Guest  `json:"guests"`
	Notes       []string `json:"notes,omitempty"`
}

// Guest is one guest of a Result.
type Guest struct {
	control.Restored
	AsOf    time.Time `json:"as_of,omitzero"` // until when the source had no newer data
	Started bool      `json:"started,omitempty"`
	Error   string    `json:"error,omitempty"`
}

// Plan finds out which guests can be taken over. Without names, those are all that the source still has.
func (t *Run) Plan(ctx context.Context, names []string, newest bool) error {
	all, err := t.Client.Mirrors(ctx)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(all.Mirrors, func(m control.Mirror) bool { return m.Name == t.Request.Mirror || m.ID == t.Request.Mirror })
	if at < 0 {
		return fmt.Errorf("no mirror is named %.64q: see trinas mirror status", t.Request.Mirror)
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
	t.Result.Guests = []Guest{}
	for _, g := range m.Guests {
		if len(names) > 0 && !slices.Contains(names, g.Guest) {
			continue
		}
		if len(names) == 0 && g.State == control.GuestRemoved {
			t.Result.Notes = append(t.Result.Notes, fmt.Sprintf("Guest %s is left out, because the source has removed it. --guest %[1]s takes it over.", g.Guest))
			continue
		}
		if len(names) == 0 && g.Reused && g.State == control.GuestUnprotected {
			t.Result.Notes = append(t.Result.Notes, fmt.Sprintf("Guest %s is left out, because %s has no copy: %s. The copies are those of %s, "+
				"which had the number until the source removed it. --guest %[1]s takes that one over.",
				g.Guest, control.GuestNamed(g.Name), g.Error, control.GuestNamed(g.FormerName)))
			continue
		}
		if g.State == control.GuestUnprotected && g.Copies > 0 && !g.Reused {
			t.Result.Notes = append(t.Result.Notes, fmt.Sprintf("Guest %s has got no copies since the one named above, and the source may be unable to block it: %s.", g.Guest, g.Error))
		}
		each := Guest{}
		_, each.Restored, err = t.dryRun(ctx, g.Guest)
		if each.Guest = g.Guest; newest {
			each.AsOf = g.AsOf
		}
		if g.State == control.GuestTakenOver && errors.Is(err, control.ErrGuestExists) {
			t.Result.Notes = append(t.Result.Notes, fmt.Sprintf("Guest %s was taken over before.", g.Guest))
			continue
		} else if err != nil {
			each.Error = err.Error()
		}
		t.Result.Guests = append(t.Result.Guests, each)
	}
	return ctx.Err()
}

// dryRun also returns the request that carries its plan out.
func (t *Run) dryRun(ctx context.Context, guest string) (req control.RestoreRequest, plan control.Restored, err error) {
	req = t.Request
	req.Guest = guest
	if plan, err = PlanRestore(ctx, t.Client, t.Proxmox, &req); err == nil {
		req.From, err = plan.From, CheckConfig(t.Proxmox, req, plan, t.Allowed)
	}
	return req, plan, err
}

// Ready returns the guests for which nothing has failed.
func (t *Run) Ready() (guests []string) {
	for _, g := range t.Result.Guests {
		if g.Error == "" {
			guests = append(guests, g.Guest)
		}
	}
	return guests
}

// HandOver makes the source block the guests, and waits for their last changes.
func (t *Run) HandOver(ctx context.Context, noPull bool) error {
	state, err := t.AwaitHandOver(ctx, control.MirrorJob{Guests: t.Ready(), NoPull: noPull})
	t.Result.Unreachable = state.Unreachable
	for _, pulled := range state.Guests {
		g := &t.Result.Guests[slices.IndexFunc(t.Result.Guests, func(g Guest) bool { return g.Guest == pulled.Guest })]
		if pulled.Error != "" {
			g.Error = fmt.Sprintf("guest %s: its last changes cannot be pulled, and the source keeps it blocked: %s; repeat the takeover, with --force to do without them", g.Guest, pulled.Error)
		} else if !noPull {
			g.AsOf = state.Since
		}
	}
	return err
}

// Restore plans each guest again, because it may have a newer copy by now.
func (t *Run) Restore(ctx context.Context) {
	for i, g := range t.Result.Guests {
		if g.Error != "" {
			continue
		}
		req, done, err := t.dryRun(ctx, g.Guest)
		if err == nil {
			done, err = RestoreGuest(ctx, t.Client, t.Proxmox, req, done, t.Allowed)
		}
		if err != nil {
			t.Result.Guests[i].Error = err.Error()
		} else {
			t.Result.Guests[i].Restored = done
		}
	}
}

const (
	startsAtOnce = 4
	// stoppedForTakeover is how long before the newest copy a guest may have been shut down.
	stoppedForTakeover = time.Hour
)

// Start starts the guests that were running at the source.
func (t *Run) Start(ctx context.Context) {
	var newest time.Time
	for _, g := range t.Result.Guests {
		if g.Time.After(newest) {
			newest = g.Time
		}
	}
	var starts errgroup.Group
	starts.SetLimit(startsAtOnce)
	for i := range t.Result.Guests {
		g := &t.Result.Guests[i]
		wasRunning := g.LastRunning.Equal(g.Time) || newest.Sub(g.LastRunning) < stoppedForTakeover
		switch {
		case g.Error != "" || !wasRunning:
		case g.Config == nil || !t.Proxmox.Present():
			g.Notes = append(g.Notes, "It has no configuration in Proxmox, so it is not started.")
		case g.NoStart:
			g.Notes = append(g.Notes, "It is not started, because it lacks its ID mapping.")
		case g.Config.Value("template") != "1":
			starts.Go(func() error {
				err := t.Proxmox.Run(ctx, map[string]string{"vm": "qm", "ct": "pct"}[g.Config.Kind], "start", strconv.Itoa(g.Config.VMID))
				if g.Started = err == nil; err != nil {
					g.Error = fmt.Sprintf("guest %s is taken over, but does not start: %v", g.Guest, err)
				}
				return nil
			})
		}
	}
	_ = starts.Wait() // each guest has its own error
}
