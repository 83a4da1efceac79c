package cli

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/internal/cli/base"
	"trinas/replica/text"
)

// explainArgs replaces cobra's errors about arguments and missing flags, which only count them.
func explainArgs(valid cobra.PositionalArgs) cobra.PositionalArgs {
	if valid == nil {
		valid = cobra.ArbitraryArgs
	}
	return func(cmd *cobra.Command, args []string) error {
		err := valid(cmd, args)
		switch {
		case err == nil:
			err = cmp.Or(refuseEmpty(cmd, args), checkFlags(cmd))
		case cmd.HasSubCommands() && len(args) > 0:
			return unknownCommand(cmd, args[0])
		case strings.Contains(err.Error(), "arg(s)") || strings.HasPrefix(err.Error(), "unknown command"):
			err = wrongCount(cmd, args, valid)
		}
		if err != nil {
			return base.UsageError(cmd, err)
		}
		return nil
	}
}

// refuseEmpty refuses an empty flag or argument. It usually comes from a script's unset variable, and
// would count as absent: --guest "" would select all guests. Commands that only list things accept an
// empty argument.
func refuseEmpty(cmd *cobra.Command, args []string) (err error) {
	cmd.Flags().Visit(func(f *pflag.Flag) {
		empty := strings.TrimSpace(f.Value.String()) == ""
		if list, ok := f.Value.(pflag.SliceValue); ok {
			empty = len(list.GetSlice()) == 0 || slices.Contains(list.GetSlice(), "")
		}
		if empty && f.Annotations[base.MayBeEmpty] == nil {
			err = fmt.Errorf("--%s is empty: give it a value, or leave it out", f.Name)
		}
	})
	lists := slices.Contains([]string{"ls", "list", "df", "points", "snapshots"}, cmd.Name())
	if at := slices.Index(args, ""); at >= 0 && !lists {
		return fmt.Errorf("argument %d is empty: give it a value", at+1)
	}
	return err
}

// wrongCount names the missing arguments, or the first surplus one. It finds them by trying valid
// with other numbers of arguments, because one argument may stand for two, as a Proxmox volume ID
// does.
func wrongCount(cmd *cobra.Command, args []string, valid cobra.PositionalArgs) error {
	for n := len(args) - 1; n >= 0; n-- {
		if valid(cmd, args[:n]) == nil {
			return fmt.Errorf("unexpected argument %q", args[n])
		}
	}
	names := requiredArgs(cmd)
	if len(args) > 0 && base.VolumeID.MatchString(args[0]) {
		names = slices.DeleteFunc(names, func(name string) bool { return name == "PATH" })
	}
	for n := len(names) - 1; n >= 0; n-- {
		missing := names[n:]
		if valid(cmd, slices.Concat(args, missing)) != nil {
			continue
		}
		if len(missing) == 1 {
			return fmt.Errorf("missing argument %s", missing[0])
		}
		return fmt.Errorf("missing arguments %s", text.List(missing, "and"))
	}
	return errors.New("wrong number of arguments")
}

// optionalPart matches the innermost brackets of a usage line.
var optionalPart = regexp.MustCompile(`\[[^][]*\]`)

// requiredArgs returns the names of the arguments that a command's usage line demands.
func requiredArgs(cmd *cobra.Command) (names []string) {
	use := cmd.Use
	for optionalPart.MatchString(use) {
		use = optionalPart.ReplaceAllString(use, "")
	}
	words := strings.Fields(use)
	for i := 1; i < len(words); i++ {
		if name, isFlag := strings.CutPrefix(words[i], "--"); !isFlag {
			names = append(names, strings.TrimSuffix(words[i], "..."))
		} else if f := cmd.Flag(name); f != nil && f.NoOptDefVal == "" {
			i++ // the flag's value
		}
	}
	return names
}

// flagList matches the last list of flags in cobra's errors about flags: "a", "b" or [a b].
var flagList = regexp.MustCompile(`"(.*)"|\[([^][]*)\][^][]*$`)

// checkFlags reports required flags that are missing, and flags that exclude each other.
func checkFlags(cmd *cobra.Command) error {
	err := cmd.ValidateRequiredFlags()
	if err == nil {
		err = cmd.ValidateFlagGroups()
	}
	if err == nil {
		return nil
	}
	var flags []string
	for name := range strings.FieldsFuncSeq(flagList.FindString(err.Error()), func(r rune) bool { return strings.ContainsRune(`[]", `, r) }) {
		if cmd.Flag(name) != nil {
			flags = append(flags, "--"+name)
		}
	}
	switch {
	case strings.Contains(err.Error(), "none of the others"):
		return fmt.Errorf("%s cannot be used together", text.List(flags, "and"))
	case strings.Contains(err.Error(), "at least one"):
		return fmt.Errorf("missing flag %s", text.List(flags, "or"))
	}
	return fmt.Errorf("missing flag %s", text.List(flags, "and"))
}

// explainFlag replaces the flag parser's errors, which give no next step.
func explainFlag(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return unknownCommand(cmd, args[0]) // the flag belongs to the command that was meant
	}
	if e, ok := errors.AsType[*pflag.NotExistError](err); ok {
		if letters := e.GetSpecifiedShortnames(); letters != "" {
			return unknownFlag(cmd, "-", letters)
		}
		return unknownFlag(cmd, "--", e.GetSpecifiedName())
	}
	if e, ok := errors.AsType[*pflag.ValueRequiredError](err); ok {
		_, help := pflag.UnquoteUsage(e.GetFlag())
		return base.UsageError(cmd, fmt.Errorf("--%s needs a value: %s", e.GetFlag().Name, help))
	}
	if e, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return fmt.Errorf("--%s: %w", e.GetFlag().Name, badValue(e))
	}
	return base.UsageError(cmd, err)
}

// badValue says what is wrong with the value of a flag. The parser's error names neither the value nor
// an overflow, so this parses the value again.
func badValue(e *pflag.InvalidValueError) error {
	value := e.GetValue()
	switch e.GetFlag().Value.Type() {
	case "stringSlice":
		return fmt.Errorf("%q is not a list: separate the names with commas", value)
	case "bool":
		if _, err := strconv.ParseBool(value); err != nil {
			return fmt.Errorf("%q is neither true nor false", value)
		}
	case "int":
		if _, err := strconv.ParseInt(value, 0, 0); errors.Is(err, strconv.ErrRange) {
			return fmt.Errorf("%q is out of range", value)
		} else if err != nil {
			return fmt.Errorf("%q is not a whole number", value)
		}
	}
	return e.Unwrap()
}
