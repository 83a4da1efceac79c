package protectcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

func (c *Commands) mirrorStatus() *cobra.Command {
	return &cobra.Command{
		Use:   "status [[MIRROR/]GUEST]",
		Short: "Show the age of each guest's newest copy",
		Long: `Lists this cluster's mirrors, and its offers to other sites. AGE is how much of a guest's work a
takeover would lose now. For an offer, it is as the other site last reported it. If a clock was
ahead, the age can be unknown until the next copy.

A copy is overdue five minutes after it has missed a whole interval. "trinas points MIRROR/GUEST"
lists a guest's copies. With GUEST, the status has only the guests with that number.`,
		Example: `  trinas mirror status
  trinas mirror status 100`,
		Args:              base.OptionalGuest,
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := c.Client().Mirrors(cmd.Context())
			if err != nil {
				return err
			}
			if len(args) == 1 {
				if all = mirrorsOfGuest(all, args[0]); len(all.Mirrors)+len(all.Offers)+len(all.Unmirrored) == 0 {
					return c.Print(term.Say(all, "No mirror and no offer has guest %s. trinas mirror status lists all guests.\n", args[0]))
				}
			}
			return c.Print(term.Show(all, func(all control.Mirrors) string { return MirrorsText(all, time.Now()) }))
		},
	}
}

// mirrorsOfGuest returns the part of all that is about [MIRROR/]GUEST, and reuses its slices. A mirror or an
// offer with an error stays, because its guests may be unknown.
func mirrorsOfGuest(all control.Mirrors, name string) control.Mirrors {
	mirror, guest := base.SplitGuest(name)
	isOther := func(g control.MirroredGuest) bool { return g.Guest != guest }
	own := control.Mirrors{Mirrors: []control.Mirror{}, Offers: []control.Offer{}}
	for _, m := range all.Mirrors {
		m.Guests = slices.DeleteFunc(m.Guests, isOther)
		m.Former = slices.DeleteFunc(m.Former, func(g control.GuestProtection) bool { return g.Guest != guest })
		if (mirror == "" || mirror == m.Name) && (len(m.Guests)+len(m.Former) > 0 || m.Error != "") {
			own.Mirrors = append(own.Mirrors, m)
		}
	}
	if mirror != "" {
		return own
	}
	for _, o := range all.Offers {
		if o.Guests = slices.DeleteFunc(o.Guests, isOther); len(o.Guests) > 0 || o.Error != "" || slices.Contains(o.Only, guest) {
			own.Offers = append(own.Offers, o)
		}
	}
	// An entry without a number says why guests are unknown.
	own.Unmirrored = slices.DeleteFunc(all.Unmirrored, func(g control.UnmirroredGuest) bool { return g.Guest != guest && g.Guest != "" })
	return own
}

func mirrorHeading(m control.Mirror) string {
	settings := "every " + secondsText(m.EverySec)
	if m.Paused {
		settings = "paused"
	}
	if m.RateBytesPerSecond > 0 {
		settings += ", at most " + text.Bytes(m.RateBytesPerSecond) + "/s"
	}
	keep := m.Keep
	for _, from := range slices.Sorted(maps.Keys(m.Bridges)) {
		keep += fmt.Sprintf(", bridge %s=%s", from, m.Bridges[from])
	}
	return fmt.Sprintf("Mirror %s, into volume %s: %s, keep %s\n", m.Name, m.Volume, settings, keep)
}

func offerHeading(o control.Offer) string {
	what := "volume " + o.Volume
	if o.Back {
		what = "the guests that were taken over in " + what
	} else if len(o.Only) > 0 {
		what = "guests " + strings.Join(o.Only, ", ") + " in " + what
	}
	if !o.TokenExpires.IsZero() {
		return fmt.Sprintf("Offer %s of %s: its token is unused, and expires %s\n", o.ID, what, base.TimeText(o.TokenExpires))
	}
	return fmt.Sprintf("Offer %s of %s, mirrored at %s\n", o.ID, what, o.Name)
}

func MirrorsText(all control.Mirrors, now time.Time) string {
	var parts []string
	for _, m := range all.Mirrors {
		part := mirrorHeading(m) + copiesText(m.Guests, m.LastContact, m.Error, now)
		for _, g := range m.Former {
			part += fmt.Sprintf("Guest %s was %s. Its copies are in trinas points %s/%[1]s\n", g.Guest, removedGuestText(g), m.Name)
		}
		parts = append(parts, part)
	}
	for _, o := range all.Offers {
		parts = append(parts, offerHeading(o)+copiesText(o.Guests, o.LastContact, o.Error, now))
	}
	if len(all.Unmirrored) > 0 {
		w := term.NewTable("GUEST", "NAME", "VOLUME", "WHY IT IS NOT MIRRORED")
		for _, g := range all.Unmirrored {
			w.Printf("%s\t%s\t%s\t%s\n", base.OrNone(g.Guest), base.OrNone(g.Name), base.OrNone(g.Volume), g.Reason)
		}
		parts = append(parts, w.String())
	}
	if len(parts) == 0 {
		return "No mirrors and no offers. Begin at the source: trinas mirror offer VOLUME\n"
	}
	return strings.Join(parts, "\n")
}

// isFuture allows for the small differences between the clocks of nodes.
func isFuture(t, now time.Time) bool { return t.Sub(now) > time.Minute }

func copyAgeText(g control.MirroredGuest, now time.Time) string {
	age := max(0, now.Sub(g.AsOf)).Round(time.Second)
	switch {
	case g.AsOf.IsZero() && g.Copies == 0:
		return "-"
	case g.AsOf.IsZero() || isFuture(g.AsOf, now):
		return "unknown"
	case age >= 48*time.Hour:
		age = age.Truncate(24 * time.Hour)
	case age >= time.Hour:
		age = age.Truncate(time.Minute)
	}
	return text.ExactDuration(age)
}

func copiesText(guests []control.MirroredGuest, contact time.Time, trouble string, now time.Time) string {
	var notes strings.Builder
	if trouble != "" || !contact.IsZero() && now.Sub(contact) > time.Minute {
		fmt.Fprintf(&notes, "%s\n", strings.Trim(base.SinceText("No contact since ", contact)+": "+trouble, ": "))
	}
	w := term.NewTable()
	for i, g := range guests {
		if i == 0 {
			fmt.Fprintln(w, "GUEST\tNAME\tAGE\tCOPIES\tSTATE")
		}
		state := g.State
		if g.Percent > 0 && g.State != control.GuestCurrent {
			state += fmt.Sprintf(", %d %% of a copy", g.Percent)
		}
		state += base.SinceText(" at ", g.RemovedAt)
		if g.Untold {
			state += ", and the source does not know yet"
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%s\n", g.Guest, base.OrNone(g.Name), copyAgeText(g, now), g.Copies, state)
		if g.Error != "" && trouble == "" {
			fmt.Fprintf(&notes, "Guest %s: %s\n", g.Guest, g.Error)
		}
		if g.Reused {
			fmt.Fprintf(&notes, "Guest %s has no copy. The copies are those of %s, which had the number before\n", g.Guest, control.GuestNamed(g.FormerName))
		}
		if g.LeftOut != "" {
			fmt.Fprintf(&notes, "Guest %s: its copies lack %s (excluded by a tag, replicate=0 or backup=0)\n", g.Guest, g.LeftOut)
		}
		if g.Unstartable != "" {
			fmt.Fprintf(&notes, "Guest %s would not start here: %s\n", g.Guest, g.Unstartable)
		}
		if g.BadBlocks != nil {
			fmt.Fprintf(&notes, "Guest %s: %s\n", g.Guest, g.BadBlocks)
		}
		if g.Differs {
			fmt.Fprintf(&notes, "Guest %s: its copy differed from the source at %s, and is not corrected yet\n", g.Guest, base.TimeText(g.Verified))
		}
	}
	return w.String() + notes.String()
}
