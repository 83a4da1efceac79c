package imagecmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

// LsCommand runs listVolumes if it has no argument.
func (c *Commands) LsCommand(listVolumes *cobra.Command) *cobra.Command {
	var req control.ListRequest
	var guest string
	cmd := &cobra.Command{
		Use:   "ls [VOLUME|GUEST [PATH]]",
		Short: "List the volumes, or the files in a volume",
		Long: `Lists the volumes, or the files in a directory of VOLUME. It needs no mount. A Proxmox volume ID,
such as vms:100 or vms:iso, can replace VOLUME PATH. A guest's number without PATH lists the guest's
directory in each of its volumes.

SIZE is a file's length. USED is the data in it, including blocks that it shares with snapshots and
clones. "trinas image list" shows the size that a guest sees, and where each image is active.`,
		Example: `  trinas ls
  trinas ls vms images/100
  trinas ls 100
  trinas ls vms:iso
  trinas ls vms --recursive`,
		Args: cobra.MaximumNArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if guest != "" {
				if len(args) != 1 {
					return errors.New("--guest needs VOLUME, and no PATH: for all its volumes, use trinas ls GUEST")
				}
				if err := protect.CheckGuest(guest, false); err != nil {
					return err
				}
				req.Path = text.Name(image.Folder + "/" + guest)
			}
			if len(args) == 0 {
				return listVolumes.RunE(cmd, args)
			}
			if len(args) == 2 {
				req.Path = text.Name(args[1])
			}
			entries, err := c.Client().ListFiles(cmd.Context(), args[0], req)
			if err != nil {
				return err
			}
			return c.Print(term.Show(entries, fileTable))
		},
	}
	cmd.Flags().BoolVarP(&req.Recursive, "recursive", "R", false, "also list all subdirectories")
	cmd.Flags().BoolVarP(&req.All, "all", "a", false, "also list names that begin with a dot")
	cmd.Flags().StringVar(&guest, "guest", "", "list the directory of the guest with this `number`")
	return c.WithPaths(base.OnePath, cmd)
}

// fileTable has a line for each file. The path comes last, because it may contain spaces.
func fileTable(entries []image.Entry) string {
	if len(entries) == 0 {
		return "No files.\n"
	}
	w := term.NewTable("SIZE", "USED", "MODIFIED", "PATH")
	for _, e := range entries {
		size, used, suffix := "-", "-", ""
		switch e.Type {
		case "file":
			size, used = text.Bytes(e.SizeBytes), text.Bytes(e.UsedBytes)
		case "directory":
			suffix = "/"
		default:
			suffix = " (" + e.Type + ")"
		}
		w.Printf("%s\t%s\t%s\t%s%s\n", size, used, base.TimeText(e.Modified), e.Path, suffix)
	}
	return w.String()
}

func (c *Commands) imageResize() *cobra.Command {
	var req control.ResizeRequest
	cmd := &cobra.Command{
		Use:   "resize VOLUME PATH SIZE",
		Short: "Change the size of a raw image",
		Long: `Sets the size of the raw image at PATH to SIZE, such as 64G, or grows it by +SIZE. The new size is
rounded up to a multiple of 512 bytes. Growing uses no space. Shrinking discards the data beyond
the new size, and needs --shrink. Snapshots keep their size and their data.

The command is refused while the image is active on any node, and for qcow2 and other formats. For
a Proxmox guest use "qm disk resize" or "pct resize", which also work while the guest runs.`,
		Example: `  trinas image resize vms images/100/vm-100-disk-0.raw 64G
  trinas image resize vms:100/vm-100-disk-0.raw +10G`,
		Args: cobra.ExactArgs(3),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			size, relative := strings.CutPrefix(args[2], "+")
			if req.SizeBytes, err = text.ParseBytes(size); err != nil {
				return fmt.Errorf("size: %w", err)
			}
			req.Path, req.Relative = text.Name(args[1]), relative
			done, err := c.Client().ResizeImage(cmd.Context(), args[0], req)
			if err != nil {
				return err
			}
			return c.Print(term.Say(done, "Image %s has a size of %s (before: %s).\n", done.Path, text.Bytes(done.SizeBytes), text.Bytes(done.OldSizeBytes)))
		},
	}
	cmd.Flags().BoolVar(&req.Shrink, "shrink", false, "allow a smaller size, which discards data")
	cmd.Flags().BoolVar(&req.Raw, "raw", false, "treat the image as raw although its data looks like another format")
	return cmd
}

func (c *Commands) imageRemove() *cobra.Command {
	var req control.RemoveRequest
	var yes bool
	cmd := &cobra.Command{
		Use:   "rm VOLUME PATH",
		Short: "Remove an image or another file",
		Long: `Removes the file at PATH. On a terminal it asks first. Clones of the image are not affected. A
guest's disk goes to the volume's trash, if that is on.

If the image has snapshots, choose between --delete-snapshots and --keep-snapshots. Kept snapshots
continue to use space, and can be cloned and exported.

The command is refused for an image that is active on any node, for the backing file of a guest's
qcow2 image, for a disk or ISO that is attached to a Proxmox guest, and for a protected backup.`,
		Example: `  trinas image rm vms template/iso/debian-12.iso
  trinas image rm vms:100/vm-100-disk-1.raw --delete-snapshots --yes`,
		Args: cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				question := fmt.Sprintf("Remove %s from volume %s? [y/N] ", text.Line(args[1]), text.Line(args[0]))
				typed, asked := term.Ask(cmd.InOrStdin(), c.ErrOut, question)
				if asked && !strings.EqualFold(typed, "y") && !strings.EqualFold(typed, "yes") {
					return errors.New("nothing was removed: answer y, or add --yes")
				}
			}
			req.Path = text.Name(args[1])
			done, err := c.Client().RemoveFile(cmd.Context(), args[0], req)
			if err != nil {
				return err
			}
			return c.Print(term.Show(done, removedText))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do not ask for confirmation")
	cmd.Flags().BoolVar(&req.DeleteSnapshots, "delete-snapshots", false, "also delete the image's snapshots")
	cmd.Flags().BoolVar(&req.KeepSnapshots, "keep-snapshots", false, "keep the image's snapshots")
	cmd.MarkFlagsMutuallyExclusive("delete-snapshots", "keep-snapshots")
	return cmd
}

func removedText(done control.RemovedFile) string {
	switch {
	case done.KeptSnapshots > 0:
		return fmt.Sprintf("Removed %s. Its snapshots are kept: see trinas image snapshots %s.\n", done.Path, done.Volume)
	case done.DeletedSnapshots > 0:
		return fmt.Sprintf("Removed %s and its snapshots.\n", done.Path)
	}
	return fmt.Sprintf("Removed %s.\n", done.Path)
}
