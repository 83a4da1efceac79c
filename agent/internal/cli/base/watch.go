package base

import (
	"context"
	"fmt"
	"io"
	"time"

	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// Watch shows what look finds at once and at every tick until ctx ends, which is
// no error. An agent that does not answer is shown as that: it may be restarting.
func (c *Env) Watch(ctx context.Context, ticker *time.Ticker, look func(context.Context) (term.Result, error)) error {
	defer ticker.Stop()
	for first := true; ; first = false {
		what, err := look(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err := c.frame(what, err, first); err != nil {
			return fmt.Errorf("print: %w", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

// frame is one showing: words with the time, in place of the last ones or below them, or one line of JSON.
func (c *Env) frame(what term.Result, err error, first bool) error {
	if c.JSON {
		if err != nil {
			what.Value = control.Error{Text: err.Error()}
		}
		return c.Out.JSON(what.Value, false)
	}
	words := ""
	if err != nil {
		words = text.Message(err.Error()) + "\n"
	} else {
		words = what.Text()
	}
	words = TimeText(time.Now()) + "\n" + words
	if !first && !c.Out.IsTerminal {
		words = "\n" + words
	}
	c.Out.Control(term.ClearScreen)
	_, err = io.WriteString(c.Out, words)
	return err
}
