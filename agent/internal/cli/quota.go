package cli

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"trinas/replica/disk"
	"trinas/replica/text"
)

func (c *cli) volumeSet() *cobra.Command {
	var quota string
	var force bool
	cmd := &cobra.Command{
		Use:   "set VOLUME --quota SIZE",
		Short: "Limit the space that a volume may use",
		Long: `Limits the used space of VOLUME, including its snapshots, so that it cannot fill the disks that it
shares with other volumes. Proxmox and NFS clients see the quota as the volume's size, unless the
disks have less to offer. A quota reserves no space. "--quota none" removes it.

At its quota, a volume behaves as if its disk were full: reading, deleting and overwriting work, but
new data is refused, and virtual machines that write some are paused.

All nodes must be running and upgraded when the cluster's first quota is set. No node can go back to
a version without quotas afterwards.`,
		Example: `  trinas volume set backup --quota 500G
  trinas volume set backup --quota none`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			size, err := parseQuota(quota)
			if err != nil {
				return fmt.Errorf("quota of volume %s: %w", args[0], err)
			}
			client := c.client()
			defer client.Close()
			if err := client.SetQuota(cmd.Context(), args[0], size, force); err != nil {
				return err
			}
			size -= size % disk.BlockBytes
			result := map[string]any{"volume": args[0], "quota_bytes": size}
			if size == 0 {
				return c.print(say(result, "Volume %s has no quota.\n", args[0]))
			}
			return c.print(say(result, "Volume %s may use up to %s.\n", args[0], text.Bytes(size)))
		},
	}
	cmd.Flags().StringVar(&quota, "quota", "", "the `size` that the volume may use, such as 500G, or none")
	cmd.Flags().BoolVar(&force, "force", false, "set the quota even if the volume already uses more")
	// The flag was defined above.
	_ = cmd.RegisterFlagCompletionFunc("quota", cobra.FixedCompletions([]string{"none"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func parseQuota(s string) (uint64, error) {
	switch s {
	case "":
		return 0, errors.New("no size was given: add --quota 500G, or --quota none")
	case "none":
		return 0, nil
	}
	return text.ParseBytes(s)
}
