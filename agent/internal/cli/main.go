// Package cli builds the tree of trinas's commands, and applies the conventions that all of them follow. The commands
// are in the packages below it, by the groups that a user sees.
//
// A command parses, calls and prints. It reaches a running agent only through the control API, and must never decide
// what another package decides. It prints only through term.Screen, which escapes unprintable characters.
//
// Floor 14.
package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/agent/internal/timing"
	"trinas/agent/notify"
	"trinas/replica/text"
)

// Main runs the command that os.Args names. It returns if the command succeeds, and otherwise exits
// the process with a non-zero status.
func Main(version string) {
	began := time.Now()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	// The first signal asks; a second one ends the process as it would without us.
	context.AfterFunc(ctx, stop)
	err := New(version, os.Stdout, os.Stderr).ExecuteContext(ctx)
	if err == nil {
		return
	}
	status := base.ExitStatus(1)
	if !errors.As(err, &status) {
		printError(term.NewErrorScreen(os.Stderr), err)
	}
	if notify.Awaited() {
		pauseAfterFailure(ctx, began)
	}
	os.Exit(int(status))
}

// printError prints the error that ends a command in one line, and the usage line after a mistake
// in the arguments. Errors of the printing itself have nobody to go to.
func printError(s *term.Screen, err error) {
	plain := strings.NewReplacer(context.DeadlineExceeded.Error(), "timed out", context.Canceled.Error(), "interrupted",
		" (Client.Timeout exceeded while awaiting headers)", "")
	_ = s.Printf("trinas: %s\n", plain.Replace(text.Message(err.Error())))
	if mistake, ok := errors.AsType[base.Mistake](err); ok {
		_ = s.Printf("usage: %s\n", mistake.Usage)
	}
}

// failPause is how long a run that ends by an error lasts at least. systemd starts a failed agent again after 100 ms, or at once
// when a request waits at the socket: an agent that refuses its configuration is to say so every other
// second only. Here and not in the unit (ExecStopPost=), where it would cost every restart a process in a sandbox of its own.
const failPause = 2 * time.Second

// pauseAfterFailure waits until the run that began then is failPause old, or a signal asks to end.
func pauseAfterFailure(ctx context.Context, began time.Time) {
	_ = timing.Sleep(ctx, time.Until(began.Add(failPause))) // it may end early
}
