package hostcmd

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/power"
	"trinas/agent/internal/program"
)

// This file has the commands that units run at a host's shutdown.

func (c *Commands) AwaitGuestsCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-guests",
		Short:  "At a shutdown, wait while guests on other nodes need this node",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if !isHostStopping(cmd.Context()) {
				return nil
			}
			defer func() { // a soft reboot keeps /run
				err = errors.Join(err, power.OfHost(c.Socket).Withdraw(), power.OfSite(c.Socket).Withdraw())
			}()
			ctx, cancel := context.WithTimeout(cmd.Context(), base.AskTimeout)
			defer cancel()
			client := c.Client()
			st, err := client.Status(ctx)
			if err != nil || st.Status == nil {
				return nil // this node has no vote to keep
			}
			return power.AwaitOtherGuests(cmd.Context(), client.Ask, st.Node.Name, time.Duration(configForUnit().Node.ShutdownWait), c.tellConsole)
		},
	}
}

func (c *Commands) AnnounceShutdownCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "announce-shutdown",
		Short:  "At a shutdown, tell the other nodes that it has begun",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !isHostStopping(cmd.Context()) {
				return nil
			}
			return power.OfHost(c.Socket).Publish()
		},
	}
}

func (c *Commands) AwaitHAMasterCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-ha-master",
		Short:  "At the site's shutdown, keep the quorum until HA's master has ended",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if isHostStopping(cmd.Context()) {
				c.haHost(configForUnit()).AwaitMaster(cmd.Context())
			}
			return nil
		},
	}
}

// isHostStopping tells a shutdown from the stop of a single unit.
func isHostStopping(ctx context.Context) bool {
	state, _ := program.Output(ctx, "systemctl", "is-system-running") // it fails unless "running"
	return strings.TrimSpace(string(state)) == "stopping"
}

// configForUnit returns the defaults if the configuration has a mistake, because nobody is there to correct it.
func configForUnit() config.Config {
	cfg, err := loadValid(config.Path, true)
	if err != nil {
		return config.Default()
	}
	return cfg
}

func (c *Commands) tellConsole(line string) {
	_ = c.ErrOut.Printf("%s\n", line) // the wait matters more
}
