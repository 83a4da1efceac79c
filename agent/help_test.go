package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli"
	"trinas/agent/journal"
)

// exampleCommand is a call of trinas in an example, up to the shell's next operator.
var exampleCommand = regexp.MustCompile(`\btrinas ([^|&>\n]+)`)

// shellWord matches one argument of an example, which may be in double quotes.
var shellWord = regexp.MustCompile(`"[^"]*"|\S+`)

// Goal: every command's help has an example and fits 100 columns, and each example is a valid command line.
func TestHelp_Examples(t *testing.T) {
	walk(cli.New(versionText(), nil, nil), func(cmd *cobra.Command) {
		if !strings.Contains(cmd.Example, cmd.CommandPath()) {
			t.Errorf("%s has no example", cmd.CommandPath())
		}
		for line := range strings.SplitSeq(cmd.Long, "\n") {
			if len(line) > 100 {
				t.Errorf("%s: a line of %d columns: %s", cmd.CommandPath(), len(line), line)
			}
		}
		for _, m := range exampleCommand.FindAllStringSubmatch(cmd.Example, -1) {
			called, args, err := cli.New(versionText(), nil, nil).Find(shellWord.FindAllString(m[1], -1))
			if err == nil {
				err = called.ParseFlags(args)
			}
			if err == nil {
				err = called.ValidateArgs(called.Flags().Args())
			}
			if err != nil {
				t.Errorf("%s: trinas %s: %v", cmd.CommandPath(), m[1], err)
			}
		}
	})
}

// Goal: no event advises to stop the service alone, which its socket would start again.
func TestEvents_StopAdvice(t *testing.T) {
	serviceAlone := regexp.MustCompile(`systemctl stop trinas($|[^.]|\.service|\.( |$))`)
	for _, e := range journal.Events() {
		if serviceAlone.MatchString(e.Meaning + " " + e.Next) {
			t.Errorf("%s: %s", e.Name, e.Next)
		}
	}
}
