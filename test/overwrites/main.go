// Command overwrites records the block requests of a Linux guest on a real agent, and works out which
// share of its bytes is written once today, and which would be if overwrites could bypass the log. It
// also measures what a reflink from a staging file costs. README.md has the method and the results.
//
// It must never leave a process or a namespace behind.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"
)

const runLimit = time.Hour

func main() {
	var r recorder
	flag.StringVar(&r.binary, "binary", "build/trinas", "the trinas program")
	flag.StringVar(&r.guestDir, "guest", "", "record the guest that build.sh has put into this directory (as root)")
	flag.BoolVar(&r.points, "points", false, "record with a snapshot before each workload, which is merged after it")
	path := flag.String("trace", "build/overwrites.trace", "the trace to analyse; -guest writes it first")
	reflinkDir := flag.String("reflink", "", "only measure reflinks, in this directory on XFS or btrfs")
	flag.Parse()

	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	ctx, cancel := context.WithTimeout(ctx, runLimit)
	var err error
	if *reflinkDir != "" {
		err = measureReflinks(ctx, *reflinkDir)
	} else {
		err = run(ctx, &r, *path)
	}
	cancel()
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "overwrites:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, r *recorder, path string) error {
	if r.guestDir != "" {
		trace, err := r.record(ctx)
		if err != nil {
			return err
		}
		if err := os.WriteFile(path, formatTrace(trace), 0o644); err != nil {
			return err
		}
	}
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: record it with make overwrites", err)
	} else if err != nil {
		return err
	}
	trace, err := parseTrace(string(text))
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	return report(os.Stdout, trace)
}
