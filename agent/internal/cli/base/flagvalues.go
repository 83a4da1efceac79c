package base

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/replica/text"
)

// OneVolumeAtATime is the annotation of a command whose RunE needs a volume, even if its Args allow none.
// It then runs for each volume.
const OneVolumeAtATime = "one-volume-at-a-time"

// This file reads the values of flags.

// AcceptDays makes a duration flag read its value as the configuration file does.
func AcceptDays(f *pflag.Flag) {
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

// RefuseRepetition makes a flag that takes one value refuse a second one, which would silently replace
// the first. The values of a list add up.
func RefuseRepetition(f *pflag.Flag) {
	switch f.Value.(type) {
	case pflag.SliceValue, *RulesFlag, *singleFlag:
	default:
		if f.Value.Type() != "stringToString" {
			f.Value = &singleFlag{Value: f.Value}
		}
	}
}

// RulesFlag is a string of rules with commas between them. Its values add up.
type RulesFlag string

func (f *RulesFlag) String() string { return string(*f) }

func (f *RulesFlag) Type() string { return "string" }

func (f *RulesFlag) Set(value string) error {
	*f = RulesFlag(strings.TrimPrefix(f.String()+","+value, ","))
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

// AbsoluteDir resolves a directory argument, named what in the error, against the working directory.
func AbsoluteDir(what, dir string) (string, error) {
	if dir == "" || strings.ToValidUTF8(dir, "") != dir {
		return "", fmt.Errorf("%s %q is empty or not UTF-8: name a directory on the data disk, such as /srv/trinas", what, dir)
	}
	return filepath.Abs(dir)
}

// Mistake is an error in a command's arguments. The usage line is printed below it.
type Mistake struct {
	error
	Usage string
}

// UsageError returns err as a Mistake in the use of cmd.
func UsageError(cmd *cobra.Command, err error) error { return Mistake{err, cmd.UseLine()} }

// MayBeEmpty is the annotation of a flag whose empty value has a meaning of its own.
const MayBeEmpty = "may-be-empty"

// ParseOrOff returns zero for a setting that is absent or turned off.
func ParseOrOff[T any](s string, parse func(string) (T, error)) (zero T, err error) {
	if s == "" || s == "none" || s == "off" {
		return zero, nil
	}
	return parse(s)
}
