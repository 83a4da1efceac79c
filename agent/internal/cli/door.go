package cli

import (
	"errors"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/notify"
	"trinas/agent/pve"
)

// doorCommand is what trinas-pve.service runs.
func (c *cli) doorCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "pve-door",
		Short:  "Reach Proxmox's cluster file system for the agent, at a socket of systemd's",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.Load(config.Path, true)
			if err != nil {
				return err
			}
			socket, err := notify.Listener("pve")
			if err != nil {
				return err
			}
			if socket == nil {
				return errors.New("no socket named pve from systemd: trinas-pve.socket starts this command automatically")
			}
			ended := make(chan error, 1)
			go func() { ended <- pve.Dir(cfg.PVE.Dir).Serve(socket) }()
			select {
			case err := <-ended:
				return err
			case <-cmd.Context().Done():
				return nil // what hangs is left to the end of the process
			}
		},
	}
}
