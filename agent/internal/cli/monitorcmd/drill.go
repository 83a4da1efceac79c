package monitorcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/drill"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
)

// drillFlags say what a drill shall do.
type drillFlags struct {
	*Commands
	rounds   int
	markdown bool
	yes      bool
	guest    drill.Guest
}

func (c *Commands) DrillCommand() *cobra.Command {
	f := &drillFlags{Commands: c}
	var kinds []string
	for _, k := range drill.Kinds() {
		kinds = append(kinds, string(k))
	}
	cmd := &cobra.Command{
		Use:   "drill " + strings.Join(kinds, "|") + " VOLUME",
		Short: "Inject a node failure, and measure its effect on guests",
		Long: `Injects a fault into each node of VOLUME in turn. It reports how long it took until a new primary
acknowledged a write, how long I/O paused on each node, when all replicas were UpToDate again, and
whether an acknowledged write was lost. The faults are:

` + drillsText() + `

A probe on every node writes and reads small blocks throughout, through that node's NFS server. No
fault is injected while a replica is not UpToDate, and only one drill runs at a time. If this
command ends early, the agents clean up within ` + drill.LeaseTime.String() + `. The exit status is 1 if
anything was lost.

The rows for DRBD 8 are not measured here. They are published times of a guest's live migration
on that system. With --guest, on a Proxmox node, the drill also pings a guest (with fping or ping).`,
		Example: `  trinas drill handover vms
  trinas drill kill vms --rounds 10 --yes --markdown >kill.md
  trinas drill handover vms --guest 100`,
		Args: cobra.ExactArgs(2),
		ValidArgsFunction: func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 0 {
				return kinds, cobra.ShellCompDirectiveNoFileComp
			}
			return c.CompleteVolume(cmd, args[1:], prefix)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			return f.run(cmd.Context(), drill.Plan{Kind: drill.Kind(args[0]), Volume: args[1], Rounds: f.rounds})
		},
	}
	flags := cmd.Flags()
	flags.IntVar(&f.rounds, "rounds", 3, "`number` of faults for each node")
	flags.BoolVar(&f.markdown, "markdown", false, "print the report as Markdown")
	flags.IntVar(&f.guest.ID, "guest", 0, "also ping the Proxmox guest with this `VMID`; a handover drill migrates it too (qm migrate)")
	flags.StringVar(&f.guest.Address, "guest-address", "", "`address` of the guest (default: what its guest agent says)")
	flags.BoolVar(&f.guest.HA, "guest-ha", false, "move the guest by Proxmox HA (ha-manager relocate: stop and start) instead")
	flags.BoolVar(&f.yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func drillsText() string {
	var b strings.Builder
	for _, k := range drill.Kinds() {
		fmt.Fprintf(&b, "- %s: %s.\n", k, k.Does())
	}
	return strings.TrimSuffix(b.String(), "\n")
}

func (f *drillFlags) run(ctx context.Context, plan drill.Plan) error {
	if err := plan.Kind.Check(); err != nil {
		return err
	}
	client := f.Client()
	defer client.Close()
	status := func(ctx context.Context) (replica.Status, error) {
		st, err := client.Status(ctx)
		if err != nil {
			return replica.Status{}, err
		}
		if st.Status == nil {
			return replica.Status{}, replica.ErrNoIdentity
		}
		return *st.Status, nil
	}
	if err := f.consent(ctx, plan, status); err != nil {
		return err
	}
	line := base.NewProgress(f.ErrOut, f.JSON)
	defer line.End()
	leader := drill.Leader{Ask: client.Ask, Status: status, Say: line.Say}
	report, err := f.lead(ctx, &leader, plan)
	line.End()
	if report == nil {
		return err
	}
	words := (*drill.Report).Text
	if f.markdown {
		words = (*drill.Report).Markdown
	}
	if err := errors.Join(err, f.Print(term.Show(report, words)), report.Verdict()); err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), "\n", "; ")) // one line, as all errors
	}
	return nil
}

// lead runs the drill, with a guest where one was named.
func (f *drillFlags) lead(ctx context.Context, leader *drill.Leader, plan drill.Plan) (*drill.Report, error) {
	if f.guest.ID == 0 {
		return leader.Run(ctx, plan)
	}
	if err := f.guest.Start(ctx); err != nil {
		return nil, err
	}
	if plan.Kind == drill.Handover {
		leader.After = func(ctx context.Context, round drill.Round) error { return f.guest.Follow(ctx, round.To) }
	}
	report, err := leader.Run(ctx, plan)
	guest, guestErr := f.guest.Stop()
	if report != nil {
		report.Guest = guest
	}
	return report, errors.Join(err, guestErr)
}

// consent asks, where there is somebody to ask.
func (f *drillFlags) consent(ctx context.Context, plan drill.Plan, status func(context.Context) (replica.Status, error)) error {
	if f.yes {
		return nil
	}
	st, err := status(ctx)
	if err != nil {
		return err
	}
	if err := drill.Ready(st, plan.Volume); err != nil {
		return err
	}
	fmt.Fprint(f.ErrOut, drill.Describe(term.Clean(plan), term.Clean(st)))
	switch typed, asked := term.Ask(os.Stdin, f.ErrOut, "Continue? [y/N] "); {
	case !asked:
		return errors.New("nothing was done: to proceed, add --yes")
	case !strings.EqualFold(typed, "y") && !strings.EqualFold(typed, "yes"):
		return errors.New("nothing was done")
	}
	return nil
}
