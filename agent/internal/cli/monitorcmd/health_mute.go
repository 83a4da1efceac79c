package monitorcmd

import (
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
	"trinas/replica"
)

func (c *Commands) healthMute() *cobra.Command {
	var length time.Duration
	cmd := &cobra.Command{
		Use:   "mute [PROBLEM]",
		Short: "Silence a problem until it ends or gets worse",
		Long: `Takes the present problems with the name PROBLEM out of the verdict, and so out of the alerts. They
stay visible. Without PROBLEM, the command lists the names of the present problems.

A mute ends when its problem becomes more severe or affects a further guest, and five minutes after
the problem has ended. The same fault on another node or volume is a new problem.`,
		Example: `  trinas health mute
  trinas health mute node-unreachable --for 7d`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteFirst(problemNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if cmd.Flags().Changed("for") && length <= 0 {
				return errors.New("--for must be positive: give a time such as 7d, or leave it out")
			}
			if len(args) == 0 {
				return c.Print(term.Show(base.HealthOf(c.Client().Status(cmd.Context())).Problems, problemNamesText))
			}
			muted, err := c.Client().Mute(cmd.Context(), args[0], length)
			if err != nil {
				return err
			}
			return c.Print(term.Show(muted, mutedLines))
		},
	}
	cmd.Flags().DurationVar(&length, "for", 0, "end the mute after this time at the latest")
	return cmd
}

func (c *Commands) healthUnmute() *cobra.Command {
	return &cobra.Command{
		Use:               "unmute PROBLEM",
		Short:             "Let a muted problem count again",
		Example:           `  trinas health unmute node-unreachable`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(problemNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().Unmute(cmd.Context(), args[0]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]string{"check": args[0]}, "The problem %s is no longer muted.\n", args[0]))
		},
	}
}

func problemNamesText(problems []replica.Problem) string {
	if len(problems) == 0 {
		return "There is no problem to mute.\n"
	}
	w := term.NewTable("PROBLEM", "DESCRIPTION")
	for _, p := range problems {
		w.Printf("%s\t%s\n", p.Check, p.Text)
	}
	return w.String()
}

func mutedLines(muted []replica.MutedProblem) string {
	var b strings.Builder
	for _, m := range muted {
		until := "it ends or gets worse"
		if !m.Until.IsZero() {
			until = base.TimeText(m.Until)
		}
		fmt.Fprintf(&b, "%-8s  %s\n%8s  until %s, or trinas health unmute %s\n", "muted", m.Text, "", until, m.Check)
	}
	return b.String()
}

// problemNames returns the names of the problems that the command can mute or unmute.
func problemNames(ctx context.Context, client *control.Client, cmd *cobra.Command) (names []string) {
	h := base.HealthOf(client.Status(ctx))
	for _, m := range h.Muted {
		names = append(names, m.Check)
	}
	for _, p := range h.Problems {
		if cmd.Name() == "mute" {
			names = append(names, p.Check)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
