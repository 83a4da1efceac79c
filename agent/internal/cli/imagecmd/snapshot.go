package imagecmd

import (
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

func (c *Commands) imageSnapshots() *cobra.Command {
	var held bool
	var guest string
	cmd := &cobra.Command{
		Use:   "snapshots [VOLUME|GUEST [PATH]]",
		Short: "List the snapshots of all images, or of a volume, a guest or an image",
		Long: `Lists snapshots, the oldest first. USED is all the data of a snapshot, shared or not. With --held,
HELD is the space that deleting it would free. PATH can follow only a volume.

A snapshot survives the removal of its image, so an image that was removed by mistake can be cloned
from it. Proxmox is the exception: when it removes a disk, it deletes all snapshots of that disk.
Restore points and the trash are not listed here: see "trinas points" and "trinas trash list".

If several images have had the same path and a snapshot of the same name, the earlier ones are
listed as PATH#NUMBER. "trinas image clone" and "trinas image delete-snapshot" accept that as PATH.
NUMBER is the field "file" in JSON.`,
		Example: `  trinas image snapshots vms
  trinas image snapshots vms images/100/vm-100-disk-0.raw --held`,
		Annotations: map[string]string{base.OneVolumeAtATime: "yes"},
		Args:        cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := ""
			if len(args) == 2 {
				path = args[1]
			}
			list, err := c.Client().Snapshots(cmd.Context(), args[0], path, held)
			if err != nil {
				return err
			}
			if guest != "" {
				list = slices.DeleteFunc(list, func(s replica.Snapshot) bool { return protect.GuestOf(string(s.Path)) != guest })
			}
			return c.Print(term.Show(list, snapshotTable))
		},
	}
	cmd.Flags().StringVar(&guest, "guest", "", "only the snapshots of the guest with this `number`")
	cmd.Flags().BoolVar(&held, "held", false, "show the space that deleting each would free; takes a few milliseconds per GiB")
	return cmd
}

func snapshotTable(list []replica.Snapshot) string {
	if len(list) == 0 {
		return "No snapshots.\n"
	}
	w := term.NewTable("SNAPSHOT", "IMAGE", "MADE", "SIZE", "USED", "HELD")
	for _, s := range list {
		image, held := s.Address(list), "-"
		if s.Removed {
			image += " (removed)"
		}
		if s.HeldBytes != nil {
			held = text.Bytes(*s.HeldBytes)
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\t%s\n", s.Name, image, s.Created.Local().Format("2006-01-02 15:04:05"), text.Bytes(s.SizeBytes), text.Bytes(s.UsedBytes), held)
	}
	return w.String()
}

func (c *Commands) imageSnapshot() *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot VOLUME NAME PATH...",
		Short: "Take a snapshot of images",
		Long: `Takes the snapshot NAME of one or more images. All of them are captured at the same moment, so name
all disks of a guest together. It takes milliseconds at any size, and uses space only for blocks
that change later.

The guest keeps running. The snapshot is crash-consistent, as after a power failure, unless you
freeze the guest's file systems first (qm guest cmd ID fsfreeze-freeze).`,
		Example: `  trinas image snapshot vms before-upgrade images/100/vm-100-disk-{0,1}.raw
  trinas image snapshot before-upgrade vms:100/vm-100-disk-{0,1}.raw`,
		Args: cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().TakeSnapshot(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]any{"snapshot": args[1], "images": exactNames(args[2:])}, "Snapshot %s is created.\n", args[1]))
		},
	}
}

func (c *Commands) imageRollback() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:   "rollback VOLUME NAME PATH...",
		Short: "Roll images back to a snapshot",
		Long: `Rolls the images back to the snapshot NAME. Everything written since is lost. The command is refused
while one of the images is active: stop its guest first.`,
		Example: `  trinas image rollback vms before-upgrade images/100/vm-100-disk-0.raw --yes`,
		Args:    cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				return errors.New("what the images hold now would be lost: add --yes to proceed")
			}
			if err := c.Client().Rollback(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]any{"rolled_back_to": args[1], "images": exactNames(args[2:])}, "The images are rolled back to snapshot %s.\n", args[1]))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return cmd
}

func (c *Commands) imageDeleteSnapshot() *cobra.Command {
	return &cobra.Command{
		Use:   "delete-snapshot VOLUME NAME PATH...",
		Short: "Delete a snapshot of images",
		Long: `Deletes the snapshot NAME of these images, even if the images were removed. The space that only the
snapshot used is reclaimed in the background.`,
		Example: `  trinas image delete-snapshot vms before-upgrade images/100/vm-100-disk-0.raw`,
		Args:    cobra.MinimumNArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().DeleteSnapshot(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]any{"deleted": args[1], "images": exactNames(args[2:])}, "Snapshot %s is deleted.\n", args[1]))
		},
	}
}

func (c *Commands) imageClone() *cobra.Command {
	var snapshot string
	cmd := &cobra.Command{
		Use:   "clone VOLUME PATH NEW",
		Short: "Create a copy-on-write clone of an image",
		Long: `Creates the image NEW with the present content of the image at PATH, or with that of a snapshot. It
takes milliseconds at any size. The two images share unchanged blocks. Each can be written and
removed without affecting the other.`,
		Example: `  trinas image clone vms images/100/vm-100-disk-0.raw images/101/vm-101-disk-0.raw
  trinas image clone vms images/100/vm-100-disk-0.raw restored.raw --snapshot before-upgrade`,
		Args: cobra.ExactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.Client().CloneImage(cmd.Context(), args[0], args[1], snapshot, args[2]); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]any{"clone": text.Name(args[2])}, "Image %s is created.\n", args[2]))
		},
	}
	cmd.Flags().StringVar(&snapshot, "snapshot", "", "clone the snapshot with this `name`")
	return cmd
}

// exactNames keeps paths exact in JSON, even if they are not UTF-8.
func exactNames(paths []string) (names []text.Name) {
	for _, p := range paths {
		names = append(names, text.Name(p))
	}
	return names
}
