package cli

import (
	"errors"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"trinas/replica/text"
)

// This file has what applyConventions does to the values of all flags.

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
