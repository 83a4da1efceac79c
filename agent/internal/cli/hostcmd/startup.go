package hostcmd

import (
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/ha"
	"trinas/agent/internal/power"
	"trinas/agent/internal/program"
	"trinas/agent/pve"
)

// AwaitStorageCommand is what trinas-startup.service runs.
func (c *Commands) AwaitStorageCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-storage",
		Short:  "Wait until the volumes of the guests that start at a boot are served",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			boot, guests, err := c.readBoot(pve.Dir(configForUnit().PVE.Dir))
			if guests == nil {
				return err
			}
			lacking := boot.AwaitStorage(cmd.Context(), *guests)
			if len(lacking) == 0 {
				return nil
			}
			c.tellConsole("the wait has ended, and some guests will stay off: trinas health names them")
			return power.NoteStayedOff(power.StayedOffFile, lacking)
		},
	}
}

// AwaitArmingCommand is what trinas-ha-armed.service runs.
func (c *Commands) AwaitArmingCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "await-ha-armed",
		Short:  "Wait until HA is armed again after trinas shutdown",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			boot, guests, err := c.readBoot(c.haHost(configForUnit()).Dir)
			if guests != nil {
				boot.AwaitArming(cmd.Context(), *guests)
			}
			return err
		},
	}
}

// readBoot returns no guests without Proxmox.
func (c *Commands) readBoot(dir pve.Dir) (power.Boot, *power.BootGuests, error) {
	if !dir.Present() {
		return power.Boot{}, nil, nil
	}
	cfg := configForUnit()
	fstab, _ := os.ReadFile("/etc/fstab") // a missing file mounts nothing
	guests, err := power.ReadBootGuests(dir, ha.LocalNode(dir, cfg.Node.Name), string(fstab))
	if err != nil {
		return power.Boot{}, nil, fmt.Errorf("guests do not wait for their volumes or for HA: %w; see systemctl status pve-cluster", err)
	}
	return power.Boot{Agent: c.Client(), Limit: time.Duration(cfg.Node.StartupWait), Say: c.tellConsole, HA: c.haHost(cfg).StillDisarmed,
		Run: program.Output}, &guests, nil
}
