package cli

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/replica/text"
)

// applyConventions gives a command, and all commands below it, what they have in common: aliases,
// usage errors, suggestions for mistyped names, durations in days, the refusal of repeated flags, and
// colour. A new command gets these without any code of its own.
func (c *cli) applyConventions(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addAliases(sub)
		c.applyConventions(sub)
	}
	cmd.Args = explainArgs(cmd.Args)
	cmd.SetFlagErrorFunc(explainFlag)
	for _, flags := range []*pflag.FlagSet{cmd.Flags(), cmd.PersistentFlags()} {
		flags.VisitAll(acceptDays)
		flags.VisitAll(refuseRepetition)
	}
	if run := cmd.RunE; run != nil {
		cmd.RunE = func(cmd *cobra.Command, args []string) error {
			defer c.client().Close()
			if !c.json {
				c.out.Highlights = highlightsOf(cmd.CommandPath())
			}
			return c.suggestName(cmd, run(cmd, args))
		}
	}
}

// addAliases gives a command the other usual names for it, unless a sibling has that name.
func addAliases(cmd *cobra.Command) {
	for _, names := range [][]string{{"list", "ls"}, {"rm", "delete", "remove"}, {"verify", "scrub"}} {
		if !slices.Contains(names, cmd.Name()) {
			continue
		}
		for _, name := range names {
			if subcommand(cmd.Parent(), name) == nil {
				cmd.Aliases = append(cmd.Aliases, name)
			}
		}
	}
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

// acceptDays makes a duration flag read its value as the configuration file does.
func acceptDays(f *pflag.Flag) {
	if f.Value.Type() != "duration" {
		return
	}
	f.Value = durationFlag{f.Value}
	if f.DefValue == time.Duration(0).String() {
		f.DefValue = "0" // the help leaves out only this form of a zero default
	}
}

type durationFlag struct{ pflag.Value }

func (f durationFlag) Set(value string) error {
	d, err := text.ParseDuration(value)
	if err != nil {
		return err
	}
	return f.Value.Set(d.String())
}

// refuseRepetition makes a flag that takes one value refuse a second one, which would silently replace
// the first. The values of a list add up.
func refuseRepetition(f *pflag.Flag) {
	switch f.Value.(type) {
	case pflag.SliceValue, *rulesFlag, *singleFlag:
	default:
		if f.Value.Type() != "stringToString" {
			f.Value = &singleFlag{Value: f.Value}
		}
	}
}

// rulesFlag is a string of rules with commas between them. Its values add up.
type rulesFlag string

func (f *rulesFlag) String() string { return string(*f) }
func (f *rulesFlag) Type() string   { return "string" }

func (f *rulesFlag) Set(value string) error {
	*f = rulesFlag(strings.TrimPrefix(f.String()+","+value, ","))
	return nil
}

type singleFlag struct {
	pflag.Value
	first *string
}

func (f *singleFlag) Set(value string) error {
	if f.first != nil && *f.first != value {
		return errors.New("it is given twice, and takes one value: leave one out, or run the command once for each")
	}
	err := f.Value.Set(value)
	if err == nil {
		f.first = &value
	}
	return err
}
