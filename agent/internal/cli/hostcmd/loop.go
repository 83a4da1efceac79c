package hostcmd

import (
	"github.com/spf13/cobra"

	"trinas/agent/internal/loops"
)

// LoopCommand is what systemd/90-trinas-loop.rules runs. It asks no agent.
func LoopCommand() *cobra.Command {
	return &cobra.Command{
		Use:    "loop-direct-io DEVICE",
		Short:  "Give a loop device direct I/O if its file is in a volume",
		Hidden: true,
		Args:   cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			return loops.Host{Root: "/", Addresses: configForUnit().NFS.Listen}.Configure(args[0])
		},
	}
}
