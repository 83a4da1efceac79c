package hostcmd

import (
	"net"

	"github.com/spf13/cobra"

	"trinas/agent/config"
	"trinas/agent/pve"
)

// DoorCommand is what trinas-pve.service runs.
func (c *Commands) DoorCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "pve-door",
		Short:  "Reach Proxmox's cluster file system for the agent, at a socket of systemd's",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			cfg, err := config.LoadFile(config.Path, true)
			if err != nil {
				return err
			}
			return serveHelper(cmd.Context(), "pve", func(socket net.Listener) error {
				return pve.Dir(cfg.PVE.Dir).ServeWith(socket, func() pve.Permissions {
					now, err := config.LoadFile(config.Path, true)
					return pve.Permissions{Maintenance: err == nil && now.HA.Evacuate, KillGuests: err == nil && now.HA.KillStuck}
				})
			})
		},
	}
}
