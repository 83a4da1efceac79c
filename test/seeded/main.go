// Command seeded runs the tests in virtual time so that the same seed and commit give the same run,
// event for event. It builds them with a changed Go runtime (overlay.go), and gives each run a process
// of its own. The Makefile calls it from the top of the source tree:
//
//	seeded test     every such test with fixed seeds (suite.go)
//	seeded sim      the simulations, or other tests, with many seeds (suite.go)
//	seeded shrink   a short scenario for a failing seed of the mixed simulation (shrink.go)
//	seeded mutants  whether the tests catch deliberate bugs (mutants.go)
//
// The runs have no real parallelism, so they do not replace the unseeded ones or the race detector.
// The changed runtime makes crypto/rand predictable. It exists only in a temporary directory, and
// ends any program at its start that go test has not built.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"syscall"
	"time"
)

// settings are the command line.
type settings struct {
	short        bool
	first, seeds int
	times        int
	minutes      int
	only         *regexp.Regexp // nil: the command's usual selection
	output       string
	limit        time.Duration
}

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "seeded:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	commands := map[string]func(*runner, settings) error{"test": testCommand, "sim": simCommand, "shrink": shrinkCommand, "mutants": mutantsCommand}
	if len(args) == 0 || commands[args[0]] == nil {
		return errors.New("usage: seeded test|sim|shrink|mutants [flags]")
	}
	var s settings
	flags := flag.NewFlagSet(args[0], flag.ExitOnError)
	flags.BoolVar(&s.short, "short", false, "run the tests with -short")
	flags.IntVar(&s.first, "first", 0, "the first seed; 0: a fresh one")
	flags.IntVar(&s.seeds, "seeds", 1, "the number of seeds")
	flags.IntVar(&s.times, "times", 1, "run each seed this often, and compare the traces")
	flags.IntVar(&s.minutes, "minutes", 0, "begin new seeds for this long, whatever their number")
	flags.StringVar(&s.output, "o", os.DevNull, "the file for the traces of all runs, or for the scenario")
	flags.DurationVar(&s.limit, "limit", 10*time.Minute, "end a run that takes longer, and print its goroutines")
	flags.Func("only", "only the tests or mutants whose whole name matches this regular expression", func(text string) (err error) {
		if text != "" {
			s.only, err = regexp.Compile("^(" + text + ")$")
		}
		return err
	})
	if err := flags.Parse(args[1:]); err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	dir, err := os.MkdirTemp("", "trinas-seeded-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := newRunner(ctx, ".", dir, os.Stdout)
	if err != nil {
		return err
	}
	r.short, r.limit = s.short, s.limit
	return commands[args[0]](r, s)
}
