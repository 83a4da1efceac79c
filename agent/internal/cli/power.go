package cli

import (
	"context"
	"fmt"
	"os/exec"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/ha"
	"trinas/agent/internal/power"
	"trinas/agent/pve"
)

// This file has the commands that trinas-startup.service and trinas-shutdown.service run.

func (c *cli) awaitStorageCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-storage",
		Short:  "Wait until the volumes of the guests that start at a boot are served",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg := configForUnit()
			dir := pve.Dir(cfg.PVE.Dir)
			if dir == "" || !dir.Present() {
				return nil
			}
			guests, err := power.BootGuests(dir, ha.LocalNode(dir, cfg.Node.Name))
			if err != nil {
				return fmt.Errorf("guests do not wait for their volumes: %w; see systemctl status pve-cluster", err)
			}
			lacking := power.AwaitStorage(cmd.Context(), c.client(), guests, time.Duration(cfg.Node.StartupWait), c.tellConsole)
			if len(lacking) == 0 || cmd.Context().Err() != nil {
				return nil
			}
			c.tellConsole("the boot continues, and some guests will stay off: trinas health names them")
			return power.NoteStayedOff(power.StayedOffFile, lacking)
		},
	}
}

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
