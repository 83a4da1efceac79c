package term

import (
	"context"
	"fmt"
	"io"
	"os"

	xterm "golang.org/x/term"
)

// AskSecretUntil is like AskSecret, but turns the terminal's echo on again and returns when ctx ends. A
// read of the terminal is then still pending, so the program must ask nothing more.
func AskSecretUntil(ctx context.Context, in *os.File, out io.Writer, question string) ([]byte, error) {
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	terminal := int(in.Fd())
	before, err := xterm.GetState(terminal)
	if err != nil {
		return nil, err
	}
	fmt.Fprint(out, question)
	defer fmt.Fprintln(out)
	var secret []byte
	done := make(chan error, 1)
	go func() {
		var err error
		secret, err = xterm.ReadPassword(terminal)
		done <- err
	}()
	select {
	case err := <-done:
		return secret, err
	case <-ctx.Done():
		_ = xterm.Restore(terminal, before) // the interruption is the error to report
		return nil, context.Cause(ctx)
	}
}
