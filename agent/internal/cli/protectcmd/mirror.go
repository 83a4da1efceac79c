package protectcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/replica/text"
)

func (c *Commands) MirrorCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "mirror",
		Short: "Keep copies of guests at another site, and run them there",
		Long: `A mirror keeps copies of another cluster's guests, with their configurations. It pulls only the
blocks that have changed. Its source cannot delete or change the copies.

Run "trinas mirror offer" at the source, and the line that it prints at the other site. That site is
a cluster of its own, which may be a single node.`,
		Example: `  trinas mirror offer vms
  trinas mirror status
  trinas mirror takeover office --start`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(c.mirrorOffer(), c.mirrorAdd(), c.mirrorStatus(), c.mirrorSet(), c.mirrorVerify(), c.mirrorTakeover(), c.mirrorUndoTakeover(),
		c.mirrorRemove(), c.mirrorRevoke())
	return cmd
}

func (c *Commands) mirrorOffer() *cobra.Command {
	var req control.OfferRequest
	cmd := &cobra.Command{
		Use:   "offer VOLUME",
		Short: "Allow another site to mirror a volume's guests",
		Long: `Prints the command that sets up the mirror at the other site. Its token works once, for a day.
Keep it secret: anyone with it can read the guests' disks, and can block their start by reporting
a takeover.

While there is an offer, every data node listens at mirror.listen, on TCP port 7374 by default. The
other site connects to the nodes' own addresses, unless --address names others.

--back is for the way back after a takeover. It offers the guests that were taken over to their
former site, which then pulls only what they have written since.`,
		Example: `  trinas mirror offer vms
  trinas mirror offer vms --guest 100,101 --address office.example.org
  trinas mirror offer vms --back office`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Volume = args[0]
			o, err := c.Client().OfferMirror(cmd.Context(), req)
			if err != nil {
				return err
			}
			addresses := strings.Join(o.Addresses, ",")
			if strings.Contains(addresses, "[") {
				addresses = "'" + addresses + "'"
			}
			return c.Print(term.Say(o, "Run this at the other site, before %s:\n\n  trinas mirror add %s --token %s\n", base.TimeText(o.Expires), addresses, o.Token))
		},
	}
	cmd.Flags().StringSliceVar(&req.Guests, "guest", nil, "offer only the guests with these `numbers`; with --back, these too")
	cmd.Flags().StringSliceVar(&req.Addresses, "address", nil, "the `addresses` at which the other site reaches this one")
	cmd.Flags().StringVar(&req.Back, "back", "", "offer the guests back to the source of the `mirror` with this name")
	return cmd
}

// mirrorFlags adds the flags that add and set share, and returns a function that reads them.
func mirrorFlags(cmd *cobra.Command) func() (control.MirrorChange, error) {
	every := cmd.Flags().Duration("every", 0, "the interval between copies (at first 30s)")
	rate := cmd.Flags().String("rate", "", "the most `bytes` a second, such as 10MiB, or off (at first off)")
	keep := new(string)
	cmd.Flags().Var((*base.RulesFlag)(keep), "keep", "the `rules` for the copies to keep (at first last=6,hourly=12,daily=14,weekly=4)")
	bridges := cmd.Flags().StringToString("bridge", nil, "replace the source's network bridges in restored guests, as `OLD=NEW`")
	cmd.Flags().Lookup("bridge").DefValue = ""
	return func() (change control.MirrorChange, err error) {
		change.Bridges = *bridges
		if cmd.Flags().Changed("every") {
			change.EverySec = new(int64(*every / time.Second))
		}
		if cmd.Flags().Changed("keep") {
			change.Keep = keep
		}
		if cmd.Flags().Changed("rate") {
			bytes, err := base.ParseOrOff(strings.TrimSuffix(*rate, "/s"), text.ParseBytes)
			if change.RateBytesPerSecond = &bytes; err != nil {
				return change, fmt.Errorf("--rate: %w", err)
			}
		}
		return change, nil
	}
}

func (c *Commands) mirrorAdd() *cobra.Command {
	var req control.AddMirrorRequest
	cmd := &cobra.Command{
		Use:   "add ADDRESS[,ADDRESS...] --token TOKEN",
		Short: "Begin to mirror the guests that another site has offered",
		Long: `Pairs this cluster with an offer, and begins to pull. "trinas mirror offer" prints this command at
the source. The mirror is named after the source's cluster. It uses the only volume, or the one
that is named as at the source. If there is no volume, it creates one.

--keep works as for "trinas protect". --seed saves traffic if this volume already has the guests'
disks at the same paths, restored from a backup: the first copies then fetch only what differs. It
uses no disk that is active, that is created later, or whose guest has another UUID or MAC address.`,
		Example: `  trinas mirror add 192.0.2.1:7374 --token mirror-TOKEN
  trinas mirror add 192.0.2.1:7374 --token mirror-TOKEN --every 5m --rate 10MiB --keep last=12,daily=14`,
		Args: cobra.ExactArgs(1),
	}
	settings := mirrorFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if req.MirrorChange, err = settings(); err != nil {
			return err
		}
		req.Addresses = strings.Split(args[0], ",")
		m, err := c.Client().AddMirror(cmd.Context(), req)
		if err != nil {
			return err
		}
		return c.Print(term.Show(m, func(m control.Mirror) string { return mirrorHeading(m) + "trinas mirror status shows the progress.\n" }))
	}
	cmd.Flags().StringVar(&req.Token, "token", "", "the offer's `token`")
	cmd.Flags().StringVar(&req.Name, "name", "", "the mirror's `name` (default: that of the source's cluster)")
	cmd.Flags().StringVar(&req.Volume, "volume", "", "keep the copies in the volume with this `name`")
	cmd.Flags().BoolVar(&req.Seed, "seed", false, "start the first copies from the disks that the volume has")
	_ = cmd.MarkFlagRequired("token") // it was defined above
	return cmd
}

func (c *Commands) mirrorSet() *cobra.Command {
	var addresses []string
	var pause, resume bool
	cmd := &cobra.Command{
		Use:   "set MIRROR",
		Short: "Change a mirror's settings, or pause it",
		Long: `Changes the settings that are given. A paused mirror makes no new copies, so none of its copies
expire. Pause it when the source has been attacked.`,
		Example: `  trinas mirror set office --rate 5MiB
  trinas mirror set office --pause`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
	}
	settings := mirrorFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		change, err := settings()
		if err != nil {
			return err
		}
		if change.Addresses = addresses; pause || resume {
			change.Paused = &pause
		}
		m, err := c.Client().ChangeMirror(cmd.Context(), args[0], change)
		if err != nil {
			return err
		}
		return c.Print(term.Show(m, mirrorHeading))
	}
	cmd.Flags().StringSliceVar(&addresses, "address", nil, "the `addresses` of the source's nodes")
	cmd.Flags().BoolVar(&pause, "pause", false, "make no new copies")
	cmd.Flags().BoolVar(&resume, "resume", false, "end the pause")
	cmd.MarkFlagsMutuallyExclusive("pause", "resume")
	return cmd
}

func (c *Commands) mirrorVerify() *cobra.Command {
	var job control.MirrorJob
	cmd := &cobra.Command{
		Use:   "verify MIRROR",
		Short: "Compare each guest's newest copy with its source",
		Long: `Both sites read each guest's disks, and compare a SHA-256 for each MiB. Only those checksums cross
the link. Mirroring continues meanwhile, and so does the verification if you interrupt this
command.

If a copy differs, the command fails, and the next copy is corrected. Older copies stay as they are.`,
		Example: `  trinas mirror verify office
  trinas mirror verify office --guest 100`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			state, err := c.awaitJob(cmd.Context(), "verified", job, func(ctx context.Context, job control.MirrorJob) (control.MirrorJobState, error) {
				return c.Client().VerifyMirror(ctx, args[0], job)
			})
			if err == nil {
				err = c.Print(term.Show(state, verifiedCopiesText))
			}
			for _, g := range state.Guests {
				if err == nil && (g.Error != "" || g.DifferingBytes > 0) {
					err = base.ExitStatus(1)
				}
			}
			return err
		},
	}
	cmd.Flags().StringSliceVar(&job.Guests, "guest", nil, "verify only the guests with these `numbers`")
	return cmd
}

// awaitJob repeats a job's request until no guest is pending. A terminal shows the progress.
func (c *Commands) awaitJob(ctx context.Context, verb string, job control.MirrorJob,
	ask func(context.Context, control.MirrorJob) (control.MirrorJobState, error)) (control.MirrorJobState, error) {
	defer c.ErrOut.Control(term.ClearLine)
	for pause := 50 * time.Millisecond; ; pause = min(2*pause, time.Second) {
		state, err := ask(ctx, job)
		done := 0
		for _, g := range state.Guests {
			if !g.Pending {
				done++
			}
		}
		if err != nil || done == len(state.Guests) {
			return state, err
		}
		if job.Since = state.Since; c.ErrOut.IsTerminal {
			c.ErrOut.Control(term.ClearLine)
			_ = c.ErrOut.Printf("%d of %d guests %s", done, len(state.Guests), verb)
		}
		if timing.Sleep(ctx, pause) != nil {
			return state, ctx.Err()
		}
	}
}

func verifiedCopiesText(state control.MirrorJobState) string {
	var b strings.Builder
	for _, g := range state.Guests {
		switch {
		case g.Error != "":
			fmt.Fprintf(&b, "Guest %s could not be verified: %s\n", g.Guest, g.Error)
		case g.DifferingBytes > 0:
			fmt.Fprintf(&b, "Guest %s: %s of its copy differ from the source. The next copy corrects that.\n", g.Guest, text.Bytes(g.DifferingBytes))
		default:
			fmt.Fprintf(&b, "Guest %s: its copy equals the source.\n", g.Guest)
		}
	}
	if len(state.Guests) == 0 {
		return "There is no copy to verify.\n"
	}
	return b.String()
}

func (c *Commands) mirrorRemove() *cobra.Command {
	var guest string
	var yes bool
	cmd := &cobra.Command{
		Use:   "remove MIRROR",
		Short: "Delete a mirror and its copies, or the copies of one guest",
		Long: `Guests that were restored or taken over keep their disks. The copies of a guest that was destroyed
at the source stay until you delete them with --guest.

After removing a mirror, run "trinas mirror revoke" at its source.`,
		Example: `  trinas mirror remove office --guest 100
  trinas mirror remove office --yes`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			what := fmt.Sprintf("mirror %s and all its copies", args[0])
			if cmd.Flags().Changed("guest") {
				if what = fmt.Sprintf("all copies of guest %s/%s", args[0], guest); guest == "" {
					return errors.New("--guest is empty: give a guest's number, or leave it out to remove the whole mirror")
				}
			}
			if err := c.Confirm(cmd, yes, what+" would be deleted permanently"); err != nil {
				return err
			}
			done, err := c.Client().RemoveMirror(cmd.Context(), args[0], guest)
			if err != nil {
				return err
			}
			return c.Print(term.Say(done, "Deleted %s.\n", what))
		},
	}
	cmd.Flags().StringVar(&guest, "guest", "", "delete only the copies of the guest with this `number`")
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (c *Commands) mirrorRevoke() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "revoke OFFER",
		Short: "End an offer, so that the other site can no longer pull",
		Long: `OFFER is the other cluster's name or the offer's ID, from "trinas mirror status". The other site
keeps its copies. A new offer starts a new mirror, with a full copy. Guests that the other site
has taken over can start here again, unless they are being mirrored back.`,
		Example:           `  trinas mirror revoke far`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(mirrorNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Confirm(cmd, yes, fmt.Sprintf("the mirror at %s would get no more copies", args[0])); err != nil {
				return err
			}
			if err := c.Client().RevokeOffer(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"offer": args[0]}, "The offer %s is revoked.\n", args[0]))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

// mirrorNames returns the names of mirrors, or of offers where the command takes those.
func mirrorNames(ctx context.Context, client *control.Client, cmd *cobra.Command) (names []string) {
	all, _ := client.Mirrors(ctx)
	for _, m := range all.Mirrors {
		if cmd.Name() != "revoke" {
			names = append(names, m.Name)
		}
	}
	for _, o := range all.Offers {
		if cmd.Name() == "revoke" || cmd.Name() == "undo-takeover" {
			names = append(names, cmp.Or(o.Name, o.ID))
		}
	}
	return names
}
