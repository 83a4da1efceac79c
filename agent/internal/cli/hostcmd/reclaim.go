package hostcmd

import (
	"errors"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/term"
)

// KernelSettingsCommand is what trinas-memory.service runs.
func (c *Commands) KernelSettingsCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "apply-kernel-settings",
		Short:  "Make the kernel drop page cache before it swaps guests out",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			applied, err := reclaim.Apply("/")
			return errors.Join(err, c.Print(term.Show(reclaim.Texts(applied), base.KernelSettingsText)))
		},
	}
}
