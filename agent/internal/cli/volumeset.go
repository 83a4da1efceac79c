package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/internal/term"
	"trinas/replica/disk"
	"trinas/replica/text"
)

func (c *cli) volumeSet() *cobra.Command {
	var quota, trash string
	var force bool
	cmd := &cobra.Command{
		Use:   "set VOLUME",
		Short: "Set a volume's quota, or how long it keeps removed disks",
		Long: `--quota limits the used space of VOLUME, including its snapshots, so that it cannot fill the disks
that it shares with other volumes. Proxmox and NFS clients see the quota as the volume's size,
unless the disks have less to offer. A quota reserves no space. At its quota, a volume behaves as if
its disk were full: reading, deleting and overwriting work, but new data is refused, and virtual
machines that write some are paused.

--trash sets how long removed disks can be restored. See "trinas trash".

All nodes must be running and upgraded when either is first used in a cluster. No node can go back
to a version without it afterwards.`,
		Example: `  trinas volume set backup --quota 500G
  trinas volume set backup --quota none
  trinas volume set vms --trash 3d`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.completeVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			if quota == "" && trash == "" {
				return fmt.Errorf("nothing to set for volume %s: add --quota SIZE or --trash TIME", args[0])
			}
			size, err := parseOrOff(quota, text.ParseBytes)
			if err != nil {
				return fmt.Errorf("quota of volume %s: %w", args[0], err)
			}
			keep, err := parseOrOff(trash, text.ParseDuration)
			if err != nil {
				return fmt.Errorf("trash of volume %s: %w", args[0], err)
			}
			client := c.client()
			result, words := map[string]any{"volume": args[0]}, ""
			if quota != "" {
				if err := client.SetQuota(cmd.Context(), args[0], size, force); err != nil {
					return err
				}
				size -= size % disk.BlockBytes
				result["quota_bytes"], words = size, quotaSentence(args[0], size)
			}
			if trash != "" {
				if err := client.SetTrash(cmd.Context(), args[0], keep); err != nil {
					return err
				}
				result["trash_sec"], words = int64(keep.Seconds()), words+trashSentence(args[0], keep)
			}
			return c.print(term.Result{Value: result, Text: func() string { return words }}) // the agent has accepted the name
		},
	}
	cmd.Flags().StringVar(&quota, "quota", "", "the `size` that the volume may use, such as 500G, or none")
	cmd.Flags().StringVar(&trash, "trash", "", "the `time` for which removed disks are kept, such as 3d, or off")
	cmd.Flags().BoolVar(&force, "force", false, "set the quota even if the volume already uses more")
	// The flags were defined above.
	_ = cmd.RegisterFlagCompletionFunc("quota", cobra.FixedCompletions([]string{"none"}, cobra.ShellCompDirectiveNoFileComp))
	_ = cmd.RegisterFlagCompletionFunc("trash", cobra.FixedCompletions([]string{"3d", "off"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// parseOrOff returns zero for a setting that is absent or turned off.
func parseOrOff[T any](s string, parse func(string) (T, error)) (zero T, err error) {
	if s == "" || s == "none" || s == "off" {
		return zero, nil
	}
	return parse(s)
}

func quotaSentence(volume string, size uint64) string {
	if size == 0 {
		return fmt.Sprintf("Volume %s has no quota.\n", volume)
	}
	return fmt.Sprintf("Volume %s may use up to %s.\n", volume, text.Bytes(size))
}

func trashSentence(volume string, keep time.Duration) string {
	if keep == 0 {
		return fmt.Sprintf("Volume %s has no trash: removed disks cannot be restored.\n", volume)
	}
	return fmt.Sprintf("Volume %s keeps removed disks for %s.\n", volume, text.ExactDuration(keep))
}
