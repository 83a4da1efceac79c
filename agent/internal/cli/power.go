package cli

import (
	"context"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/internal/power"
)

func (c *cli) awaitGuestsCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-guests",
		Short:  "At a shutdown, wait while guests on other nodes need this node",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			state, _ := exec.CommandContext(cmd.Context(), "systemctl", "is-system-running").Output() // it fails unless "running"
			if strings.TrimSpace(string(state)) != "stopping" {
				return nil
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), askTimeout)
			defer cancel()
			client := c.client()
			st, err := client.Status(ctx)
			if err != nil || st.Status == nil {
				return nil // this node has no vote to keep
			}
			return power.AwaitOtherGuests(cmd.Context(), client.Ask, st.Node.Name, time.Duration(configForUnit().Node.ShutdownWait), c.tellConsole)
		},
	}
}

// configForUnit returns the defaults if the configuration has a mistake, because nobody is there to correct it.
func configForUnit() config.Config {
	cfg, err := loadValid(config.Path, true)
	if err != nil {
		return config.Default()
	}
	return cfg
}

func (c *cli) tellConsole(line string) {
	_ = c.errOut.Printf("%s\n", line) // the wait matters more
}
