package hostcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/control"
	"trinas/agent/internal/agentuser"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/grant"
	"trinas/agent/internal/preflight"
)

// This file has what commands ask of package preflight.

const packagePreflightLimit = time.Minute

// MayRestartCommand is what debian/trinas.postinst runs before it restarts the agent.
func (c *Commands) MayRestartCommand() *cobra.Command {
	var fromRoot bool
	cmd := &cobra.Command{
		Use: "may-restart", Short: "Fail if a restart would replace an agent that serves with one that does not", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			fault, serves := c.testUpgrade(cmd.Context(), fromRoot)
			if fault == nil {
				return nil
			}
			if !serves {
				return c.ErrOut.Printf("trinas: warning: the agent will not start properly: %s\n  next: %s\n", fault.Cause, fault.Next)
			}
			_ = c.ErrOut.Printf("trinas: the new version would not start properly on this node, so the running agent was not restarted.\n"+
				"  cause: %s\n  next:  %s\n  then:  dpkg --configure -a\n"+
				"Until then, do not restart the agent or the node.\n", fault.Cause, fault.Next) // the status says it too
			return base.ExitStatus(1)
		},
	}
	cmd.Flags().BoolVar(&fromRoot, "from-root", false, "the running agent is root's: share the data directory with the user trinas")
	return cmd
}

// testUpgrade returns why the installed program would not serve, and whether the running agent does.
func (c *Commands) testUpgrade(ctx context.Context, fromRoot bool) (fault *preflight.Fault, serves bool) {
	test := func(scope preflight.Scope) *preflight.Fault {
		return preflight.Run(preflight.Subject{Load: func() (config.Config, error) { return loadValid(config.Path, true) }, ConfigFile: config.Path}, scope)
	}
	if unit := preflight.FindUnit(ctx); unit != nil {
		test = func(scope preflight.Scope) *preflight.Fault { return unit.Run(ctx, scope, packagePreflightLimit) }
	}
	// Root reads the configuration only after the sandbox has: a link into /etc/pve can hang.
	socket := c.Socket
	if fault = test(preflight.ConfigOnly); fault == nil {
		if cfg, err := config.LoadFile(config.Path, true); err == nil {
			socket = cfg.Control.Socket
		}
	}
	asking, cancel := context.WithTimeout(ctx, base.AskTimeout)
	defer cancel()
	st, err := control.NewClient(socket).Status(asking)
	scope := preflight.ScopeOf(st)
	serves = preflight.IsActive(ctx) && (err != nil || st.Status != nil) // one that does not answer may still serve
	if fault == nil {
		fault = test(scope)
	}
	if fault != nil || !fromRoot {
		return fault, serves
	}
	_ = c.Out.Printf("Giving the data directory to the user %s, while the agent keeps running ...\n", grant.UserName) // progress only
	if err := agentuser.Share(); err != nil {
		return &preflight.Fault{Part: preflight.Data, Cause: fmt.Sprintf("the user %s cannot get the data directory: %v", grant.UserName, err),
			Next: "correct that"}, serves
	}
	return test(scope), serves
}

// loadValid reads a configuration file, and checks its values.
func loadValid(path string, optional bool) (config.Config, error) {
	cfg, err := config.Load(path, optional)
	if err != nil {
		return cfg, err
	}
	return cfg, cfg.Validate()
}
