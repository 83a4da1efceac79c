package program

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func shell(script string) Command { return Command{Name: "sh", Args: []string{"-c", script}} }

func TestCommand_Output(t *testing.T) {
	t.Setenv("LC_ALL", "de_DE")
	with := func(c Command, change func(*Command)) Command { change(&c); return c }
	for _, c := range []struct {
		command   Command
		want, err string
	}{
		{shell("echo $LC_ALL $PWD; echo noise >&2"), "C.UTF-8 /\n", ""},
		{with(shell("echo $LC_ALL $A; cat"), func(c *Command) { c.KeepLocale, c.Env, c.Input = true, []string{"A=b"}, strings.NewReader("in") }), "de_DE b\nin", ""},
		{with(shell("echo a; echo b >&2"), func(c *Command) { c.WithStderr = true }), "a\nb\n", ""},
		{with(shell("yes | head -c 100000"), func(c *Command) { c.MaxBytes = 4 }), "y\ny\n", ""},
		{shell("echo done; sleep 3 &"), "done\n", ""}, // its child keeps the output open
		{shell("echo a; exit 3"), "a\n", "sh -c echo a; exit 3: exit status 3: a"},
		{shell("echo a; printf ' b  c\\n\\nd.\\n' >&2; false"), "a\n", "; false: exit status 1: b c; d"},
		{shell("seq 9999 >&2; false #" + strings.Repeat("x", 200)), "", "xxx...: exit status 1: "},
		{shell("seq 9999 >&2; false"), "", "; 9998; 9999"},
		{with(shell("echo a; sleep 600"), func(c *Command) { c.Limit = time.Millisecond }), "", "sleep 600: it did not finish within 1ms"},
		{Command{Name: "no-such-program"}, "", "no-such-program is not installed"},
	} {
		got, err := c.command.Output(t.Context())
		if string(got) != c.want || (err == nil) != (c.err == "") || err != nil && (!strings.Contains(err.Error(), c.err) || len(err.Error()) > 800) {
			t.Errorf("%v: %q and %v, want %q and %q", c.command.Args, got, err, c.want, c.err)
		}
	}
}

// Goal: callers can tell the causes apart without reading the text, and can leave out a command line that is secret.
func TestError(t *testing.T) {
	_, failed := shell("echo no >&2; exit 3 # secret").Output(t.Context())
	if exit, is := errors.AsType[*exec.ExitError](failed); !is || exit.ExitCode() != 3 || Reason(failed).Error() != "exit status 3: no" {
		t.Errorf("%v, whose reason is %v", failed, Reason(failed))
	}
	if _, err := (Command{Name: "sleep", Args: []string{"600"}, Limit: time.Millisecond}).Output(t.Context()); !errors.Is(Reason(err), ErrTimeout) {
		t.Errorf("after its limit: %v", err)
	}
	if _, err := Output(t.Context(), "no-such-program"); !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("without the program: %v", err)
	}
}

// Goal: the end of the context kills a program's children too. Method: the child holds a FIFO open.
func TestCommand_KillsChildren(t *testing.T) {
	fifo := filepath.Join(t.TempDir(), "fifo")
	if _, err := Output(t.Context(), "mkfifo", fifo); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() {
		_, err := Output(ctx, "sh", "-c", `sleep 600 >"$0" & wait`, fifo)
		ended <- err
	}()
	reader, err := os.Open(fifo) // returns once the child has opened it
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	cancel()
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := reader.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	if _, err := reader.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
		t.Error("the child lives on")
	}
}

// Goal: an admin's program is found after su, which keeps the user's PATH.
func TestFind(t *testing.T) {
	t.Setenv("PATH", "/usr/bin:/bin")
	if path, err := Find("ldconfig"); err != nil || !strings.HasSuffix(path, "/sbin/ldconfig") {
		t.Errorf("%q, %v", path, err)
	}
}
