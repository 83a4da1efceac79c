package cli

import (
	"errors"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/internal/reclaim"
	"trinas/agent/internal/term"
)

// kernelSettingsCommand is what trinas-memory.service runs.
func (c *cli) kernelSettingsCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "apply-kernel-settings",
		Short:  "Make the kernel drop page cache before it swaps guests out",
		Hidden: true,
		Args:   cobra.NoArgs,
		RunE: func(*cobra.Command, []string) error {
			applied, err := reclaim.Apply("/")
			return errors.Join(err, c.print(term.Show(reclaim.Texts(applied), kernelSettingsText)))
		},
	}
}

func kernelSettingsText(settings []string) string {
	if len(settings) == 0 {
		return ""
	}
	return "To keep guests out of swap, a data node runs with " + strings.Join(settings, " and ") + ".\n" +
		"To decline that, run systemctl mask trinas-memory. A node that has joined already then needs a reboot.\n"
}
