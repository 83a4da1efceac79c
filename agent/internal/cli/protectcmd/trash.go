package protectcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

func (c *Commands) TrashCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "trash",
		Short: "List, restore and delete the disks that were removed",
		Long: `A disk below images/ that is removed or replaced stays in its volume's trash, by default for three
days. That covers qm destroy, qmrestore --force and rm. "trinas restore GUEST" brings back the whole
guest, with its configuration.

The oldest trash is deleted early when guests are about to run out of space. "trinas volume set
--trash" sets the time, or turns the trash on for a volume that is older than this feature.`,
		Example: `  trinas trash list
  trinas restore 100`,
		Args: cobra.NoArgs,
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(c.trashList(), c.orWholeGuest(c.trashRestore()), c.trashEmpty())
	return cmd
}

func (c *Commands) trashList() *cobra.Command {
	var guest string
	cmd := &cobra.Command{
		Use:               "list [VOLUME|GUEST]",
		Short:             "List the disks in the trash, the oldest first",
		Example:           `  trinas trash list vms`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			disks, err := c.Client().Trash(cmd.Context(), strings.Join(args, ""))
			if err != nil && len(args) == 0 {
				disks = c.reachableTrash(cmd.Context())
			}
			if guest != "" {
				disks = slices.DeleteFunc(disks, func(d control.TrashedDisk) bool { return d.Guest != guest })
			}
			if err != nil && len(disks) == 0 {
				return err
			} else if err != nil {
				err = fmt.Errorf("the list is incomplete: %w", err)
			}
			return cmp.Or(c.Print(term.Show(disks, trashTable)), err)
		},
	}
	cmd.Flags().StringVar(&guest, "guest", "", "only the disks of the guest with this `number`")
	return cmd
}

// reachableTrash returns the trash of the volumes that answer.
func (c *Commands) reachableTrash(ctx context.Context) (disks []control.TrashedDisk) {
	st, err := c.Client().Status(ctx)
	if err != nil || st.Status == nil {
		return nil
	}
	for _, v := range st.Volumes {
		if v.Primary != "" {
			more, _ := c.Client().Trash(ctx, v.Name) // the caller reports that the list is incomplete
			disks = append(disks, more...)
		}
	}
	return disks
}

func trashTable(disks []control.TrashedDisk) string {
	if len(disks) == 0 {
		return "The trash is empty.\n"
	}
	w := term.NewTable("VOLUME", "GUEST", "DISK", "SIZE", "DATA", "REMOVED", "EXPIRES", "ID", "NAME")
	for _, d := range disks {
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\n", d.Volume, base.OrNone(d.Guest), d.Path, text.Bytes(d.SizeBytes), text.Bytes(d.DataBytes),
			base.TimeText(d.Removed), base.TimeText(d.Expires), d.ID, base.OrNone(d.Name))
	}
	return w.String()
}

func (c *Commands) trashRestore() *cobra.Command {
	return c.WithPaths(base.TwoPaths, &cobra.Command{
		Use:   "restore VOLUME PATH [NEW]",
		Short: "Copy one disk out of the trash",
		Long: `Restores the disk that was last removed from PATH, there or at NEW. PATH may also be an ID from
"trinas trash list". The command replaces no file, and changes no configuration: "qm disk rescan"
adds the disk to its guest as an unused disk.

With a guest's number alone, this is "trinas restore GUEST --trash", which restores the whole guest.`,
		Example: `  trinas trash restore vms images/100/vm-100-disk-1.raw
  trinas trash restore vms trash=4711 images/100/vm-100-disk-7.raw`,
		Args:              cobra.RangeArgs(2, 3),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			done, err := c.Client().RestoreDisk(cmd.Context(), args[0], control.RestoreDiskRequest{Disk: text.Name(args[1]), To: text.Name(strings.Join(args[2:], ""))})
			if err != nil {
				return err
			}
			return c.Print(term.Say(done, "Image %s is restored.\n", done.Path))
		},
	})
}

// orWholeGuest makes trash restore with only a guest's number the same as restore --trash, with its flags.
func (c *Commands) orWholeGuest(cmd *cobra.Command) *cobra.Command {
	whole, validate, run := c.RestoreCommand(), cmd.Args, cmd.RunE
	whole.Flags().VisitAll(func(f *pflag.Flag) {
		f.Hidden = true
		cmd.Flags().AddFlag(f)
	})
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if base.IsGuest(args) {
			return nil
		}
		return validate(cmd, args)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if base.IsGuest(args) {
			if err := cmd.Flags().Set("trash", "true"); err != nil {
				return err
			}
			return whole.RunE(cmd, args)
		}
		cmd.Flags().Visit(func(f *pflag.Flag) {
			if f.Hidden {
				err = fmt.Errorf("--%s applies only to a whole guest: leave it out, or give only the guest's number", f.Name)
			}
		})
		if err != nil {
			return err
		}
		return run(cmd, args)
	}
	return cmd
}

func (c *Commands) trashEmpty() *cobra.Command {
	var yes bool
	var guest string
	cmd := &cobra.Command{
		Use:   "empty VOLUME|GUEST",
		Short: "Delete the disks in the trash permanently",
		Long: `Deletes the disks in the trash of VOLUME, and the restore points of guests that have no disks any
more. With GUEST, it deletes only that guest's. The space is reclaimed in the background.`,
		Example: `  trinas trash empty vms
  trinas trash empty 100 --yes`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			consequence := fmt.Sprintf("the trash of %s would be deleted permanently, with the points of destroyed guests", args[0])
			if guest != "" {
				consequence = fmt.Sprintf("the trash of guest %s in %s would be deleted permanently, with its points if it was destroyed", guest, args[0])
			}
			if err := c.Confirm(cmd, yes, consequence); err != nil {
				return err
			}
			done, err := c.Client().EmptyTrash(cmd.Context(), args[0], guest)
			if err != nil {
				return err
			}
			return c.Print(term.Say(done, "Deleted from the trash: %s and %s.\n", counted(done.Disks, "disk"), counted(done.Points, "restore point")))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().StringVar(&guest, "guest", "", "delete only what belongs to the guest with this `number`")
	return cmd
}

// counted returns "1 disk" or "2 disks".
func counted(n int, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprintf("%d %s", n, noun)
}
