package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
)

// applyConventions gives a command, and all commands below it, what they have in common: other spellings,
// lists of all volumes, guests' numbers, usage errors, suggestions for mistyped names, durations in days, the
// refusal of repeated flags, and colour. A new command gets these by its name and its usage line.
func (c *cli) applyConventions(cmd *cobra.Command) {
	addList(cmd)
	for _, sub := range cmd.Commands() {
		addAliases(sub)
		c.applyConventions(sub)
	}
	cmd.Args = explainArgs(cmd.Args)
	cmd.SetFlagErrorFunc(explainFlag)
	for _, flags := range []*pflag.FlagSet{cmd.Flags(), cmd.PersistentFlags()} {
		flags.VisitAll(base.AcceptDays)
		flags.VisitAll(base.RefuseRepetition)
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			defer c.Client().Close()
			if !c.JSON {
				c.Out.Highlights = highlightsOf(shownPath(cmd))
			}
			return c.suggestName(cmd, c.runOnVolumes(cmd, args, run))
		}
	}
}

// spellings are the sets of names that mean the same. A command with one of them gets the others too.
var spellings = [][]string{
	{"list", "ls"},
	{"delete", "remove", "rm", "del", "destroy"},
	{"delete-snapshot", "remove-snapshot", "rm-snapshot", "delsnapshot"},
	{"verify", "scrub"},
	{"umount", "unmount"},
}

// standsFor has the commands that do in their group what others call by a usual name.
var standsFor = map[string]string{"trinas mirror status": "list", "trinas ha status": "list", "trinas trash empty": "delete"}

// addAliases gives a command the other usual names for it, unless a sibling has that name.
func addAliases(cmd *cobra.Command) {
	for _, names := range spellings {
		if !slices.Contains(names, cmp.Or(standsFor[cmd.CommandPath()], cmd.Name())) {
			continue
		}
		for _, name := range names {
			if subcommand(cmd.Parent(), name) == nil {
				cmd.Aliases = append(cmd.Aliases, name)
			}
		}
	}
}

// hideAliases makes the help show each command under one name.
func hideAliases(root *cobra.Command) {
	root.SetUsageTemplate(strings.Replace(root.UsageTemplate(), "{{if gt (len .Aliases) 0}}", "{{if false}}", 1))
}

// hideBoolValues keeps the help from showing cobra's own flags as "--help[=true|false]". The flag parser
// adds that only to its own type of value, which applyConventions has replaced in all other flags.
func hideBoolValues(root *cobra.Command) {
	usage := root.UsageFunc()
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		cmd.Flags().VisitAll(base.RefuseRepetition)
		return usage(cmd)
	})
}

// selfListing has the groups whose own command prints their list.
var selfListing = []string{"trinas points", "trinas health"}

// addList gives such a group a hidden command "list" that does the same.
func addList(group *cobra.Command) {
	if !slices.Contains(selfListing, group.CommandPath()) {
		return
	}
	list := &cobra.Command{Use: strings.Replace(group.Use, group.Name(), "list", 1), Short: group.Short, Hidden: true,
		Args: group.Args, ValidArgsFunction: group.ValidArgsFunction, RunE: group.RunE}
	group.AddCommand(list)
}

// shownPath returns the path under which the help shows a command.
func shownPath(cmd *cobra.Command) string {
	if cmd.Hidden && cmd.Name() == "list" {
		return cmd.Parent().CommandPath()
	}
	return cmd.CommandPath()
}

// subcommand returns the command directly below parent with this name or alias, or nil.
func subcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, sub := range parent.Commands() {
		if sub.Name() == name || sub.HasAlias(name) {
			return sub
		}
	}
	return nil
}

// runOnVolumes runs a command once, or once for each volume that its arguments stand for.
func (c *cli) runOnVolumes(cmd *cobra.Command, args []string, run func(*cobra.Command, []string) error) error {
	takesGuest := strings.Contains(cmd.Use, "VOLUME|GUEST") && base.IsGuest(args)
	if !takesGuest && (len(args) > 0 || cmd.Annotations[base.OneVolumeAtATime] == "") {
		return run(cmd, args)
	}
	all, err := c.Client().Volumes(cmd.Context())
	if err != nil {
		return err
	}
	var volumes []string
	for _, v := range all {
		volumes = append(volumes, v.Name)
	}
	if takesGuest {
		if slices.Contains(volumes, args[0]) {
			return run(cmd, args)
		}
		if cmd.Flags().Set("guest", args[0]) != nil {
			return fmt.Errorf("guest %s is the argument, and --guest names another: leave one out", args[0])
		}
		if err := checkFlags(cmd); err != nil {
			return err
		}
		if volumes, err = c.volumesOfGuest(cmd.Context(), args[0], cmd.Parent().Name() == "trash"); err != nil {
			return err
		}
	}
	slices.Sort(volumes)
	return c.runForEach(slices.Compact(volumes), func(volume string) error { return run(cmd, []string{volume}) })
}

// volumesOfGuest returns the volumes that have disks of a guest, and, if removed is set, its trash or the points
// that it has left. A volume may occur twice.
func (c *cli) volumesOfGuest(ctx context.Context, guest string, removed bool) (volumes []string, err error) {
	protection, err := c.Client().Protection(ctx, "", guest, false)
	if err != nil {
		return nil, err
	}
	for _, v := range protection.Volumes {
		if v.Error != "" {
			return nil, fmt.Errorf("the guests in volume %s are unknown: %s; name a volume, and add --guest %s", v.Volume, v.Error, guest)
		}
		for _, g := range slices.Concat(v.Guests, v.Former) {
			if g.Guest == guest && (removed || !g.Removed && !g.Moved) {
				volumes = append(append(volumes, v.Volume), g.Volumes...)
			}
		}
	}
	if removed {
		trash, err := c.Client().Trash(ctx, "")
		if err != nil {
			return nil, err
		}
		for _, d := range trash {
			if d.Guest == guest {
				volumes = append(volumes, d.Volume)
			}
		}
	}
	if len(volumes) == 0 {
		return nil, fmt.Errorf("%s is neither a volume nor a guest with disks: see trinas volume list, trinas points and trinas trash list", guest)
	}
	return volumes, nil
}

// runForEach prints the results of a command for several volumes as one: in JSON by the volumes' names, and as
// text below them. A failure for one volume does not hide the others.
func (c *cli) runForEach(volumes []string, run func(volume string) error) error {
	values, texts := map[string]any{}, []string(nil)
	var failure, status error
	for _, volume := range volumes {
		c.Collect = func(r term.Result) {
			if values[volume] = r.Value; len(volumes) == 1 {
				texts = append(texts, r.Text())
			} else {
				texts = append(texts, "Volume "+volume+":\n"+r.Text())
			}
		}
		if err := run(volume); errors.As(err, new(base.ExitStatus)) {
			status = err
		} else if err != nil {
			failure = errors.Join(failure, fmt.Errorf("volume %s: %w", volume, err))
		}
	}
	if c.Collect = nil; len(volumes) == 0 {
		texts = []string{base.NoVolumes}
	}
	return cmp.Or(c.Print(term.Result{Value: values, Text: func() string { return strings.Join(texts, "\n") }}), failure, status)
}
