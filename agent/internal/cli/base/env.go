// Package base has what several groups of commands use: the agent's client, the output, completions, the values of
// flags, and texts about nodes and volumes. It must not know any command. Floor 11.
package base

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/preflight"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// AskTimeout bounds what a command waits for the agent, the other nodes' answers included.
const AskTimeout = 5 * time.Second

// Env is what all commands share.
type Env struct {
	Version     string
	Out, ErrOut *term.Screen
	Socket      string
	JSON        bool

	// Client returns the agent that --socket names. It is closed when the command ends.
	Client func() *control.Client
	// Collect takes the results that Print gets, while a command runs for several volumes.
	Collect func(term.Result)
}

// ShowHelp is what a command does that only has others under it; its Args refuse unknown ones.
func ShowHelp(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// Print writes a result as JSON if --json was given, and otherwise as text.
func (c *Env) Print(what term.Result) error {
	if c.Collect != nil {
		c.Collect(what)
		return nil
	}
	if c.JSON {
		return c.Out.JSON(what.Value, true)
	}
	_, err := io.WriteString(c.Out, what.Text())
	return err
}

// Confirm returns nil if --yes was given, or if the user agrees to what would happen.
func (c *Env) Confirm(cmd *cobra.Command, yes bool, consequence string) error {
	if yes {
		return nil
	}
	typed, asked := term.Ask(cmd.InOrStdin(), c.ErrOut, text.Line(consequence)+". Continue? [y/N] ")
	switch {
	case !asked:
		return fmt.Errorf("%s: add --yes to proceed", consequence)
	case !strings.EqualFold(typed, "y") && !strings.EqualFold(typed, "yes"):
		return errors.New("nothing was changed: answer y, or add --yes")
	}
	return nil
}

// ExitStatus ends the program with a status of its own, after everything has been printed.
type ExitStatus int

func (s ExitStatus) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// PollInterval is how often a command asks for the progress of what it waits for.
const PollInterval = 500 * time.Millisecond

// PreflightLimit is for commands that people and monitors wait for. The package can wait longer.
const PreflightLimit = 5 * time.Second

// OwnUnit returns trinas.service if the command concerns its agent, and otherwise nil.
func (c *Env) OwnUnit(ctx context.Context) *preflight.Unit {
	if c.Socket != config.Socket {
		return nil
	}
	return preflight.FindUnit(ctx)
}

// PrintWarned prints a result, and then its warnings unless they are part of its JSON.
func (c *Env) PrintWarned(result term.Result, warnings []string) error {
	if err := c.Print(result); err != nil || c.JSON {
		return err
	}
	for _, w := range warnings {
		_ = c.ErrOut.Printf("trinas: warning: %s\n", w) // there is nobody else to tell
	}
	return nil
}
