// Package program runs other programs to their end. It finds them, bounds their time and their output, and words
// their failures.
//
// It must never wait much longer than its context, even for a program that hangs in the kernel. Such a program is
// left behind, and holds neither this process's output nor its working directory open. Floor -1.
package program

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"
)

const (
	defaultOutputBytes, maxStderrBytes = 32 << 20, 64 << 10
	// An error has at most so much of the command line, and of the end of what the program has printed.
	maxLineBytes, maxSaidBytes = 100, 400
	// grace is how long a killed program may take to end, and how long the children of a finished one may keep its
	// output open.
	grace = 200 * time.Millisecond
)

// ErrTimeout is in the error of a program that has exceeded its Limit.
var ErrTimeout = errors.New("it did not finish")

// Command is a program with its arguments. It runs in the root directory, and in a process group of its own.
type Command struct {
	Name string // a path, or a name for Find
	Args []string

	Input      io.Reader
	Env        []string      // beyond that of this process
	KeepLocale bool          // otherwise it is C.UTF-8, because programs print numbers by the locale
	Limit      time.Duration // 0: only the context ends it
	WithStderr bool          // the output includes the standard error
	MaxBytes   int           // of the output, beyond which the rest is dropped; 0: 32 MiB
}

// Error is the failure of a Command.
type Error struct {
	Line string // the start of the command line
	Err  error  // an *exec.ExitError, exec.ErrNotFound, ErrTimeout, or the context's cause
	Said string // the end of its standard error, or else of its output, as one line
}

func (e *Error) Error() string {
	if errors.Is(e.Err, exec.ErrNotFound) {
		return e.Line + " is not installed"
	}
	return e.Line + ": " + e.reason().Error()
}

func (e *Error) Unwrap() error { return e.Err }

func (e *Error) reason() error {
	if e.Said == "" {
		return e.Err
	}
	return fmt.Errorf("%w: %s", e.Err, e.Said)
}

// Reason returns an error of this package without the command line, for a caller that has a better name for it.
func Reason(err error) error {
	if e, is := errors.AsType[*Error](err); is {
		return e.reason()
	}
	return err
}

// Find returns the absolute path of a program. It also looks where the admin's programs are, which su and cron leave
// out of PATH.
func Find(name string) (string, error) {
	places := []string{name}
	if !strings.Contains(name, "/") {
		places = append(places, "/usr/sbin/"+name, "/sbin/"+name)
	}
	for _, place := range places {
		if path, err := exec.LookPath(place); err == nil {
			return filepath.Abs(path)
		}
	}
	return "", &Error{Line: name, Err: exec.ErrNotFound}
}

// IsInstalled reports whether Find finds a program.
func IsInstalled(name string) bool {
	_, err := Find(name)
	return err == nil
}

// Output is Command.Output for a command with the defaults.
func Output(ctx context.Context, name string, args ...string) ([]byte, error) {
	return Command{Name: name, Args: args}.Output(ctx)
}

// Output runs the program, and returns its standard output, also if it has failed. When ctx or Limit ends, it kills
// the program with its children, and returns no output. Any error is an *Error.
func (c Command) Output(ctx context.Context) ([]byte, error) {
	path, err := Find(c.Name)
	if err != nil {
		return nil, err
	}
	if c.Limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, c.Limit, fmt.Errorf("%w within %s", ErrTimeout, c.Limit))
		defer cancel()
	}
	stdout, stderr := &prefix{limit: cmp.Or(c.MaxBytes, defaultOutputBytes)}, &prefix{limit: maxStderrBytes}
	if c.WithStderr {
		stderr = stdout
	}
	cmd := exec.Command(path, c.Args...)
	cmd.Dir, cmd.Env, cmd.SysProcAttr = "/", append(os.Environ(), c.Env...), &syscall.SysProcAttr{Setpgid: true}
	if !c.KeepLocale {
		cmd.Env = append(cmd.Env, "LC_ALL=C.UTF-8")
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = c.Input, stdout, stderr, grace
	ended, err := run(ctx, cmd)
	switch {
	case !ended:
		return nil, &Error{Line: c.line(), Err: err}
	case err != nil:
		return stdout.bytes, &Error{Line: c.line(), Err: err, Said: cmp.Or(lastLines(stderr.bytes), lastLines(stdout.bytes))}
	}
	return stdout.bytes, nil
}

// run returns when cmd has ended, or soon after ctx has. Unless ended is true, cmd may still write to its output.
func run(ctx context.Context, cmd *exec.Cmd) (ended bool, err error) {
	if ctx.Err() != nil {
		return false, context.Cause(ctx)
	}
	if err := cmd.Start(); err != nil {
		return false, err
	}
	result := make(chan error, 1)
	go func() { result <- cmd.Wait() }()
	select {
	case err := <-result:
		if errors.Is(err, exec.ErrWaitDelay) {
			err = nil
		}
		return true, err
	case <-ctx.Done():
	}
	_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have just ended
	select {
	case <-result:
	case <-time.After(grace):
	}
	return false, context.Cause(ctx)
}

func (c Command) line() string {
	line := strings.Join(append([]string{c.Name}, c.Args...), " ")
	if len(line) > maxLineBytes {
		return strings.ToValidUTF8(line[:maxLineBytes], "") + "..."
	}
	return line
}

// lastLines joins the last lines of some output. It drops a final period, because advice may follow.
func lastLines(output []byte) string {
	var lines []string
	for line := range strings.Lines(string(output[max(0, len(output)-maxSaidBytes):])) {
		if words := strings.Fields(strings.ToValidUTF8(line, "")); len(words) > 0 {
			lines = append(lines, strings.Join(words, " "))
		}
	}
	return strings.TrimSuffix(strings.Join(lines, "; "), ".")
}

// prefix keeps the start of what is written to it.
type prefix struct {
	bytes []byte
	limit int
}

func (p *prefix) Write(b []byte) (int, error) {
	p.bytes = append(p.bytes, b[:min(len(b), p.limit-len(p.bytes))]...)
	return len(b), nil
}
