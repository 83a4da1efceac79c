package protectcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
)

func (c *Commands) pointsCreate(volume *string) *cobra.Command {
	return &cobra.Command{
		Use:   "create GUEST",
		Short: "Take a restore point of a guest now",
		Long: `Takes a restore point of the guest with the number GUEST, for example before an update. The guest
keeps running, and needs no schedule.

The point is kept for seven days, beside those of the schedule. Like them, it gives way if one of
its volumes runs short of space. A guest can have eight such points.`,
		Example:           `  trinas points create 100`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteFirst(base.GuestNames),
		RunE: func(cmd *cobra.Command, args []string) error {
			point, err := c.Client().CreatePoint(cmd.Context(), control.CreatePointRequest{Guest: args[0], Volume: *volume})
			if err != nil {
				return err
			}
			return c.Print(term.Show(point, createdPointText))
		},
	}
}

func createdPointText(p control.CreatedPoint) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Guest %s has a restore point with %s in %s. It expires at %s.\n", p.Guest, counted(p.Disks, "disk"), strings.Join(p.Volumes, " and "), base.TimeText(p.Expires))
	if len(p.LeftOut) > 0 {
		fmt.Fprintf(&b, "It leaves out %s.\n", strings.Join(p.LeftOut, " and "))
	}
	for _, tag := range p.UnmatchedTags {
		fmt.Fprintf(&b, "Its tag %q names no disk, so it excludes nothing. Correct or remove it in Proxmox.\n", tag)
	}
	fmt.Fprintf(&b, "To return to it, stop the guest and run: trinas restore %s --at %s\n", p.Guest, p.ID)
	return b.String()
}
