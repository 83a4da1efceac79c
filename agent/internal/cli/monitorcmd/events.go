package monitorcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/term"
	"trinas/agent/internal/when"
)

const (
	followEvery = time.Second
	// followBack is how far back each look goes: a node's clock may be behind, or its answer late.
	followBack = 30 * time.Second
)

func (c *Commands) EventsCommand() *cobra.Command {
	var follow bool
	var since string
	cmd := &cobra.Command{
		Use:   "events [[MIRROR/]GUEST]",
		Short: "Show the cluster's recent events",
		Long: `Shows the events of all nodes in one list, the newest last: new primaries, hand-overs, resyncs,
failures, nodes that leave or return, and changes of volumes and access rules. Where it applies, an
event shows how long it lasted.

An event that several nodes report is shown once, with their names. Times come from each node's own
clock. Nodes that do not answer are named. "man 7 trinas-events" explains each event.

With a guest's number, it shows only the events that name the guest, one of its disks or a copy
of it. Those of its volumes and nodes are left out.`,
		Example: `  trinas events --since 1h
  trinas events 100
  trinas events --follow
  trinas events --since "yesterday 14:00" --json`,
		Args:              base.OptionalGuest,
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			from, err := sinceTime(since, time.Now())
			if err != nil {
				return err
			}
			client, guest := c.Client(), strings.Join(args, "")
			if follow {
				return c.followEvents(cmd.Context(), client, from, guest)
			}
			all, err := client.Events(cmd.Context(), from)
			if err != nil {
				return err
			}
			all.Events = eventsOfGuest(all.Events, guest)
			if err := c.Print(term.Show(all, func(all control.Events) string { return EventsText(all.Events) })); err != nil {
				return err
			}
			c.sayMissing(all.Missing, nil)
			return nil
		},
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep showing new events until interrupted; with --json, one per line")
	cmd.Flags().StringVar(&since, "since", "24h", "show events since this `time` or age")
	return cmd
}

// eventsOfGuest removes the events that do not name [MIRROR/]GUEST. It keeps all if name is "".
func eventsOfGuest(all []control.Event, name string) []control.Event {
	return slices.DeleteFunc(all, func(e control.Event) bool { return name != "" && !namesGuest(e.Details, name) })
}

// namesGuest examines an event's details. Those name a mirror's guest as MIRROR/GUEST, or in two attributes.
func namesGuest(details map[string]string, name string) bool {
	mirror, guest := base.SplitGuest(details["guest"])
	if name == guest || name == cmp.Or(mirror, details["mirror"])+"/"+guest || name == details["as"] {
		return true
	}
	for _, key := range []string{"image", "path", "to"} {
		for path := range strings.SplitSeq(details[key], ",") {
			if protect.GuestOf(strings.TrimLeft(path, " /")) == name {
				return true
			}
		}
	}
	return false
}

// sinceTime reads what --since says.
func sinceTime(since string, now time.Time) (time.Time, error) {
	span, err := when.Parse(since, now)
	if err != nil {
		return time.Time{}, fmt.Errorf("cannot read --since %.80q: %w", since, err)
	}
	return span.First, nil
}

// followEvents shows what happens until ctx ends, which is no error. An agent that does not answer is
// named once; it may be restarting.
func (c *Commands) followEvents(ctx context.Context, client *control.Client, from time.Time, guest string) error {
	shown := map[string]time.Time{} // by ID
	var missing map[string]bool
	silent := false
	tick := time.NewTicker(followEvery)
	defer tick.Stop()
	for {
		all, err := client.Events(ctx, from)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil && len(shown) == 0 && errors.Is(err, control.ErrNoAgent):
			return err
		case err != nil && !silent:
			_ = c.ErrOut.Printf("trinas: %s\n", err)
		case err == nil:
			if err := c.showNew(eventsOfGuest(all.Events, guest), shown); err != nil {
				return err
			}
			missing = c.sayMissing(all.Missing, missing)
			if back := time.Now().Add(-followBack); back.After(from) {
				from = back
				maps.DeleteFunc(shown, func(_ string, at time.Time) bool { return at.Before(from) })
			}
		}
		silent = err != nil
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// showNew prints the events that have not been shown.
func (c *Commands) showNew(all []control.Event, shown map[string]time.Time) error {
	var fresh []control.Event
	for _, e := range all {
		if !slices.ContainsFunc(e.IDs, func(id string) bool { _, seen := shown[id]; return seen }) {
			fresh = append(fresh, e)
		}
		for _, id := range e.IDs {
			shown[id] = e.Time
		}
	}
	if !c.JSON {
		_, err := io.WriteString(c.Out, EventsText(term.Clean(fresh)))
		return err
	}
	for _, e := range fresh {
		if err := c.Out.JSON(e, false); err != nil {
			return err
		}
	}
	return nil
}

// sayMissing names the nodes that did not answer, those that said had answered before; it returns them.
func (c *Commands) sayMissing(nodes []control.MissingNode, said map[string]bool) map[string]bool {
	missing := map[string]bool{}
	for _, m := range nodes {
		missing[m.Node] = true
		if !said[m.Node] && !c.JSON {
			_ = c.ErrOut.Printf("no answer from %s, whose own events are missing: %s\n", m.Node, m.Error)
		}
	}
	return missing
}

// EventsText has a line for each event.
func EventsText(all []control.Event) string {
	w := term.NewTable()
	for _, e := range all {
		w.Printf("%s\t%s\t%s\t%s\t%s\n", e.Time.Local().Format("2006-01-02 15:04:05.000"), strings.Join(e.Nodes, ","),
			e.Level, e.Event, cmp.Or(e.Sentence, e.Entry.Sentence())) // an older agent sends none
	}
	return w.String()
}
