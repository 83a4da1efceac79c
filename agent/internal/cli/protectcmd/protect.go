package protectcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica/text"
	"trinas/replica/volume"
)

func (c *Commands) ProtectCommand() *cobra.Command {
	var req control.ProtectRequest
	var every time.Duration
	cmd := &cobra.Command{
		Use:   "protect [VOLUME|GUEST]",
		Short: "Take restore points of a volume's guests on a schedule",
		Long: `Sets the schedule of restore points for the guests in VOLUME, or an exception for GUEST. Without
flags it shows the schedules.

A restore point holds all disks of a guest at one moment, and its configuration. It is
crash-consistent, as after a power failure. Taking one neither locks nor freezes the guest.

A guest with disks in several volumes follows the schedule of its system disk's volume, or else
that of its next disk. An exception in any of its volumes comes first. To leave a disk out of points
and mirrors, give the guest a tag with the disk's key in Proxmox, such as trinas-exclude-scsi1.

--keep has the rules last, hourly, daily, weekly, monthly and yearly, for up to 40 points in all.
They work as in Proxmox Backup Server, with days in UTC, and may be spelled as there: keep-daily=7.
Points are taken once in the shortest of those periods, and at least daily. For "last" that is
every 15 minutes. --every sets another interval.

Points use space for every block that a guest overwrites. When guests are about to run out of
space, the oldest points that free some are deleted. With "--when-full pause" they are kept in all
of a guest's volumes, and on a full volume VMs pause and containers wait. Root on any node can
delete all points, so they do not replace backups.`,
		Example: `  trinas protect vms --keep hourly=24,daily=7
  trinas protect 100 --keep last=12,daily=7 --every 5m
  trinas protect 101 --off`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			client, name := c.Client(), strings.Join(args, "")
			if req.EverySec = int64((every + time.Second - 1) / time.Second); req != (control.ProtectRequest{Guest: req.Guest}) {
				if name == "" {
					return errors.New("VOLUME is missing: name the volume to protect, as in trinas protect vms --keep hourly=24")
				}
				if err := client.Protect(cmd.Context(), name, req); err != nil {
					return err
				}
			} else if c.meansList(cmd.Context(), name) {
				name = ""
			}
			p, err := client.Protection(cmd.Context(), name, "", false)
			if err != nil {
				return err
			}
			return c.Print(term.Show(p, scheduleText))
		},
	}
	cmd.Flags().Var((*base.RulesFlag)(&req.Keep), "keep", "the `rules` for the points to keep, such as hourly=24,daily=7")
	cmd.Flags().DurationVar(&every, "every", 0, "the interval between points (default: by --keep)")
	cmd.Flags().StringVar(&req.Guest, "guest", "", "make an exception for the guest with this `number`")
	cmd.Flags().BoolVar(&req.Off, "off", false, "take no more points; the existing ones stay")
	cmd.Flags().BoolVar(&req.Inherit, "inherit", false, "end the exception for --guest")
	cmd.Flags().StringVar(&req.WhenFull, "when-full", "", "what gives way in a full volume: delete (points) or pause (guests)")
	// The flag was defined above.
	_ = cmd.RegisterFlagCompletionFunc("when-full", cobra.FixedCompletions([]string{"delete", "pause"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// meansList reports whether an argument is the word "list" or "ls". It is not a subcommand, because a volume
// may have that name.
func (c *Commands) meansList(ctx context.Context, arg string) bool {
	if arg != "list" && arg != "ls" {
		return false
	}
	volumes, err := c.Client().Volumes(ctx)
	for _, v := range volumes {
		if v.Name == arg {
			return false
		}
	}
	return err == nil
}

func secondsText(sec int64) string { return text.ExactDuration(time.Duration(sec) * time.Second) }

func trashTimeText(sec int64) string {
	if sec == 0 {
		return "off"
	}
	return secondsText(sec)
}

func scheduleWords(s *control.Schedule) string {
	if s == nil {
		return "off"
	}
	return fmt.Sprintf("every %s, keep %s", secondsText(s.EverySec), s.Keep)
}

// scheduleText has a line for each volume, and one for each guest with an exception.
func scheduleText(p control.Protection) string {
	if len(p.Volumes) == 0 {
		return base.NoVolumes
	}
	w := term.NewTable("VOLUME", "GUESTS", "RESTORE POINTS", "WHEN FULL", "TRASH")
	for _, v := range p.Volumes {
		if v.Error == "" {
			w.Printf("%s\tall\t%s\t%s\t%s\n", v.Volume, scheduleWords(v.Schedule), v.WhenFull, trashTimeText(v.TrashSec))
		}
		for _, g := range v.Guests {
			if words := scheduleWords(g.Schedule); !g.Removed && !g.Moved && words != scheduleWords(v.Schedule) {
				w.Printf("\t%s\t%s\t\t\n", g.Guest, words)
			}
		}
	}
	return trimLines(w.String()) + protectionNotes(p)
}

// trimLines removes the padding of empty columns at the end of each line.
func trimLines(table string) string {
	var b strings.Builder
	for line := range strings.Lines(table) {
		b.WriteString(strings.TrimRight(line, " \n") + "\n")
	}
	return b.String()
}

// protectionNotes names what is not protected as scheduled.
func protectionNotes(p control.Protection) string {
	var b strings.Builder
	for _, v := range p.Volumes {
		if v.Error != "" {
			fmt.Fprintf(&b, "The guests in %s are unknown: %s\n", v.Volume, v.Error)
		}
		for _, id := range v.UnusedExceptions {
			fmt.Fprintf(&b, "The exception for guest %s in %s applies to no guest: end it with --inherit, or set it again\n", id, v.Volume)
		}
		for _, g := range v.Guests {
			if g.Unprotected != "" {
				fmt.Fprintf(&b, "Guest %s gets no points in %s: %s\n", g.Guest, v.Volume, g.Unprotected)
			}
			if len(g.LeftOut) > 0 && g.Schedule != nil {
				fmt.Fprintf(&b, "The points of guest %s leave out %s\n", g.Guest, strings.Join(g.LeftOut, " and "))
			}
			if g.Lock != "" && g.Unprotected == "" {
				fmt.Fprintf(&b, "Guest %s gets no points while Proxmox has locked it (%s)\n", g.Guest, g.Lock)
			}
			if g.LastTest.Error != "" || len(g.Points) > 0 {
				b.WriteString(lastTestLine(g.Guest, g.LastTest))
			}
			if !g.Surge.IsZero() {
				fmt.Fprintf(&b, "Guest %s rewrote much of its disks before the point of %s\n", g.Guest, base.TimeText(g.Surge))
			}
		}
	}
	if b.Len() == 0 {
		return ""
	}
	return "\n" + b.String()
}

func (c *Commands) PointsCommand() *cobra.Command {
	var volume string
	cmd := &cobra.Command{
		Use:   "points [[MIRROR/]GUEST]",
		Short: "List a guest's restore points, or the newest point of each guest",
		Long: `Lists the restore points of the guest with the number GUEST, the oldest first. Without GUEST it has
one line for each guest. MIRROR/GUEST lists the copies of a guest of another site.

WRITTEN is the data that the guest wrote since the previous point. A sudden large value can be the
work of ransomware. An undo point holds the state that "trinas restore" has replaced, and is kept
for three days. A manual point is one from "trinas points create", and is kept for seven days.`,
		Example: `  trinas points
  trinas points 100
  trinas points office/100`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			client, guest := c.Client(), strings.Join(args, "")
			var p control.Protection
			var err error
			if mirror, number := base.SplitGuest(guest); mirror != "" {
				p, err = client.Copies(cmd.Context(), mirror, number)
			} else {
				p, err = client.Protection(cmd.Context(), volume, guest, guest != "")
			}
			switch {
			case err != nil:
				return err
			case guest == "":
				return c.Print(term.Show(p, GuestPointsText))
			}
			return c.Print(term.Show(p, pointsText))
		},
	}
	cmd.PersistentFlags().StringVar(&volume, "volume", "", "only the points in the volume with this `name`")
	cmd.AddCommand(c.pointsCreate(&volume), c.pointsDelete(&volume), c.pointsMount(&volume), c.pointsUnmount(), c.pointsTest())
	return cmd
}

func GuestPointsText(p control.Protection) string {
	if !slices.ContainsFunc(p.Volumes, func(v control.VolumeProtection) bool { return len(v.Guests) > 0 }) {
		return "No guests.\n" + protectionNotes(p)
	}
	w := term.NewTable("GUEST", "NAME", "VOLUME", "POINTS", "NEWEST", "SCHEDULE", "LAST TEST")
	for _, v := range p.Volumes {
		for _, g := range slices.Concat(v.Guests, v.Former) {
			newest, schedule := "-", scheduleWords(g.Schedule)
			if !g.NewestPoint.IsZero() {
				newest = base.TimeText(g.NewestPoint)
			}
			if g.Overdue {
				newest += " (overdue)"
			}
			if g.Removed {
				schedule = "the guest was removed" + base.SinceText(" at ", g.RemovedAt)
			} else if g.Moved {
				schedule = "its disks have left the volume"
			}
			w.Printf("%s\t%s\t%s\t%d\t%s\t%s\t%s\n", g.Guest, base.OrNone(g.Name), cmp.Or(strings.Join(g.Volumes, ","), v.Volume), g.PointCount, newest, schedule, lastTestCell(g.LastTest))
		}
	}
	return w.String() + protectionNotes(p)
}

func pointsText(p control.Protection) string {
	w := term.NewTable("TIME", "KIND", "VOLUME", "DISKS", "DATA", "WRITTEN", "ID")
	found, owners := false, ""
	for _, v := range p.Volumes {
		for _, g := range slices.Concat(v.Former, v.Guests) {
			if g.Removed && len(g.Points) > 0 {
				owners += fmt.Sprintf("The points from %s to %s belong to %s.\n", base.TimeText(g.Points[0].Time), base.TimeText(g.Points[len(g.Points)-1].Time), removedGuestText(g))
			}
			for _, point := range g.Points {
				kind := "scheduled"
				if found = true; point.Undo {
					kind = "undo"
				} else if point.Manual {
					kind = "manual"
				} else if strings.HasPrefix(point.ID, volume.CopyPrefix) {
					kind = "copy"
				}
				w.Printf("%s\t%s\t%s\t%d\t%s\t%s\t%s\n", base.TimeText(point.Time), kind, cmp.Or(point.Volumes, v.Volume), point.Disks,
					text.Bytes(point.DataBytes), text.Bytes(point.WrittenBytes), point.ID)
			}
		}
	}
	if !found {
		return "No restore points. trinas protect shows the schedules.\n" + protectionNotes(p)
	}
	return w.String() + owners + protectionNotes(p)
}

// removedGuestText names a guest that was destroyed.
func removedGuestText(g control.GuestProtection) string {
	return cmp.Or(text.Line(g.Name), "a guest without a name") + ", which was removed" + base.SinceText(" at ", g.RemovedAt)
}

func (c *Commands) pointsDelete(volume *string) *cobra.Command {
	var yes, all bool
	cmd := &cobra.Command{
		Use:   "delete GUEST [ID]",
		Short: "Delete one of a guest's restore points, or all of them",
		Example: `  trinas points delete 100 point=100-20261224T090002Z-5f3a9c1e
  trinas points delete 100 --all --yes`,
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			id := strings.Join(args[1:], "")
			if all == (id != "") {
				return fmt.Errorf("give either the ID of a point or --all: see trinas points %s", args[0])
			}
			if err := c.Confirm(cmd, yes, fmt.Sprintf("%s of guest %s would be deleted permanently", cmp.Or(id, "all points"), args[0])); err != nil {
				return err
			}
			done, err := c.Client().DeletePoints(cmd.Context(), *volume, args[0], id)
			if err != nil {
				return err
			}
			return c.Print(term.Say(done, "Deleted %s.\n", counted(done.Points, "restore point")))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&all, "all", false, "delete all of the guest's points")
	return cmd
}
