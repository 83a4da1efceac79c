package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/text"
)

// volumeSet has a flag for the quota, and one for each row.
func (c *Commands) volumeSet(rows []cluster.AdminSetting) *cobra.Command {
	var quota string
	var force, wait bool
	cmd := &cobra.Command{
		Use:   "set VOLUME",
		Short: "Change a volume's settings, such as its quota, its trash and its pool",
		Long: `--quota limits the used space of VOLUME, including its snapshots, so that it cannot fill the disks
that it shares with other volumes. Proxmox and NFS clients see the quota as the volume's size,
unless the disks have less to offer. A quota reserves no space. At its quota, a volume behaves as if
its disk were full: reading, deleting and overwriting work, but new data is refused, and virtual
machines that write some are paused.

--trash sets how long removed disks can be restored. See "trinas trash".

All nodes must be running and upgraded when either is first used in a cluster. No node can go back
to a version without it afterwards.

--pool moves the replicas to another pool of their nodes, one at a time, while the guests run. The
move continues if you interrupt the command. To cancel it, set the former pool. See "trinas pool".`,
		Example: `  trinas volume set backup --quota 500G
  trinas volume set backup --quota none
  trinas volume set vms --trash 3d
  trinas volume set backup --pool hdd`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			changes, err := settingChanges(cmd, args[0], rows)
			if err != nil {
				return err
			}
			if quota == "" && len(changes) == 0 {
				return fmt.Errorf("nothing to set for volume %s: add --quota SIZE, or another flag of trinas volume set --help", args[0])
			}
			set := volumeSetter{client: c.Client(), volume: args[0], result: map[string]any{"volume": args[0]}}
			if quota != "" {
				if err := set.quota(cmd.Context(), quota, force); err != nil {
					return err
				}
			}
			for _, change := range changes {
				if err := set.setting(cmd.Context(), change); err != nil {
					return err
				}
			}
			if set.pool != "" {
				return c.followPoolMove(cmd.Context(), set, wait)
			}
			return c.Print(term.Result{Value: set.result, Text: func() string { return set.words }}) // the agent has accepted the name
		},
	}
	cmd.Flags().StringVar(&quota, "quota", "", "the `size` that the volume may use, such as 500G, or none")
	cmd.Flags().BoolVar(&force, "force", false, "set the quota even if the volume already uses more")
	cmd.Flags().BoolVar(&wait, "wait", true, "wait for the end of a move to another pool, and show progress")
	offer := func(flag string, values ...string) {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	}
	offer("quota", "none")
	for _, row := range rows {
		cmd.Flags().String(row.Key, "", row.Help)
		if row.Key == cluster.PoolSetting {
			_ = cmd.RegisterFlagCompletionFunc(row.Key, c.CompletePool)
		} else {
			offer(row.Key, append(slices.Clone(row.Examples), row.Default)...)
		}
	}
	return cmd
}

// settingChange is a flag of trinas volume set with a valid value.
type settingChange struct{ key, value, stored string }

// settingChanges checks all flags of the rows, so that an invalid value changes nothing.
func settingChanges(cmd *cobra.Command, volume string, rows []cluster.AdminSetting) (changes []settingChange, err error) {
	for _, row := range rows {
		flag := cmd.Flags().Lookup(row.Key)
		if !flag.Changed {
			continue
		}
		stored, err := row.Stored(flag.Value.String())
		if err != nil {
			return nil, fmt.Errorf("%s of volume %s: %w", row.Key, volume, err)
		}
		changes = append(changes, settingChange{row.Key, flag.Value.String(), stored})
	}
	return changes, nil
}

// volumeSetter changes a volume, and collects what trinas volume set prints.
type volumeSetter struct {
	client *control.Client
	volume string
	result map[string]any
	words  string
	pool   string // to which the volume moves, or ""
}

func (s *volumeSetter) quota(ctx context.Context, value string, force bool) error {
	size, err := base.ParseOrOff(value, text.ParseBytes)
	if err != nil {
		return fmt.Errorf("quota of volume %s: %w", s.volume, err)
	}
	if err := s.client.SetQuota(ctx, s.volume, size, force); err != nil {
		return err
	}
	size -= size % disk.BlockBytes
	s.result["quota_bytes"], s.words = size, s.words+quotaSentence(s.volume, size)
	return nil
}

func (s *volumeSetter) setting(ctx context.Context, change settingChange) error {
	if change.key == cluster.TrashSetting {
		return s.trash(ctx, cluster.SettingDuration(change.stored))
	}
	shown, err := s.client.Configure(ctx, s.volume, change.key, change.value)
	if err != nil {
		return err
	}
	s.result[change.key] = shown
	if change.key == cluster.PoolSetting {
		s.pool = shown
		return nil
	}
	s.words += fmt.Sprintf("The setting %s of volume %s is now %s.\n", change.key, s.volume, text.Line(shown))
	return nil
}

// trash uses the trash's own request, which older agents know too, and keeps its released output.
func (s *volumeSetter) trash(ctx context.Context, keep time.Duration) error {
	if err := s.client.SetTrash(ctx, s.volume, keep); err != nil {
		return err
	}
	s.result["trash_sec"], s.words = int64(keep.Seconds()), s.words+trashSentence(s.volume, keep)
	return nil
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
