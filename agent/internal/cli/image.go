package cli

import (
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/term"
	"trinas/replica/text"
)

func (c *cli) imageCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "image",
		Short: "Manage guests' disk images: import, export, snapshots and clones",
		Long: `An image is a guest's disk: a file in a volume. PATH in these commands is relative to the root of
the volume. A Proxmox volume ID, such as vms:100/vm-100-disk-0.raw or vms:iso/debian-13.iso, can
replace VOLUME PATH. The part before the colon is a storage's ID, or else a volume's name.

Once an image is activated, only the nodes where it is active may write it. The Proxmox plugin
activates an image when its guest starts, and deactivates it when the guest stops. An activation
fences the image's unreachable writers: whatever their guests still write is refused.`,
		Example: `  trinas image list vms
  trinas image snapshot vms before-upgrade images/100/vm-100-disk-0.raw
  trinas image export vms:100/vm-100-disk-0.raw disk.raw`,
		Args: cobra.NoArgs,
		RunE: help,
	}
	cmd.AddCommand(
		c.imageList(),
		c.imageTrim(),
		c.withPaths(onePath, c.imageDiff()),
		c.withPaths(onePath, c.imageImport()),
		c.withPaths(onePath, c.imageExport()),
		c.withPaths(onePath, c.imageResize()),
		c.withPaths(onePath, c.imageRemove()),
		c.withPaths(onePath, c.imageSnapshots()),
		c.withPaths(pathsAfterName, c.imageSnapshot()),
		c.withPaths(pathsAfterName, c.imageRollback()),
		c.withPaths(pathsAfterName, c.imageDeleteSnapshot()),
		c.withPaths(twoPaths, c.imageClone()),
		c.withPaths(onePath, c.imageActivate()),
		c.withPaths(onePath, c.imageDeactivate()),
	)
	return cmd
}

func (c *cli) imageList() *cobra.Command {
	var vmid string
	cmd := &cobra.Command{
		Use:   "list [VOLUME|GUEST]",
		Short: "List the images, and the nodes where each is active",
		Long: `Lists the images of all volumes, of one, or of a guest. USED includes the data that an image shares
with others, and excludes its snapshots. "trinas df" shows how the images add up to the used space.`,
		Example: `  trinas image list
  trinas image list vms
  trinas image list 100`,
		Annotations:       map[string]string{oneVolumeAtATime: "yes"},
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.completeVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			images, err := c.client().Images(cmd.Context(), args[0], vmid)
			if err != nil {
				return err
			}
			return c.print(term.Show(images, imageTable))
		},
	}
	cmd.Flags().StringVar(&vmid, "guest", "", "only the images of the guest with this `number`")
	return cmd
}

// imageTable has a line for each image.
func imageTable(images []control.Image) string {
	if len(images) == 0 {
		return "No images.\n"
	}
	w := term.NewTable("IMAGE", "SIZE", "USED", "ACTIVE ON", "REFUSED TO")
	for _, i := range images {
		writers, barred := orNone(strings.Join(i.Writers, ",")), orNone(strings.Join(i.Barred, ","))
		if i.WritersUnknown {
			writers, barred = "unknown", "unknown"
		}
		w.Printf("%s\t%s\t%s\t%s\t%s\n", i.Path, text.Bytes(i.SizeBytes), text.Bytes(i.UsedBytes), writers, barred)
	}
	if images[0].WritersUnknown {
		return w.String() + "No replica has said where these images are active: see trinas status\n"
	}
	return w.String()
}

func (c *cli) imageActivate() *cobra.Command {
	var wait time.Duration
	cmd := &cobra.Command{
		Use:   "activate VOLUME PATH",
		Short: "Let this node write an image, and fence its unreachable writers",
		Long: `Lets this node write the image at PATH. PATH is relative to the root of the volume, as "trinas image
list --json" shows it.

Other nodes where the image is active keep it if their agents have answered the volume's primary
within 10 seconds. All others are fenced until they activate it again. If a writer has only just
become unreachable, the command may wait up to 10 seconds for it.

On the target of a live migration, set PVE_MIGRATED_FROM to the source's host, as Proxmox does. The
command then fences no node, and fails if the source does not reach the volume's primary.`,
		Example: `  trinas image activate vms images/100/vm-100-disk-0.raw`,
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := c.client().ActivateForMigration(cmd.Context(), args[0], args[1], os.Getenv("PVE_MIGRATED_FROM"), wait); err != nil {
				return err
			}
			return c.print(term.Say(map[string]text.Name{"active": text.Name(args[1])}, "Image %s is active on this node.\n", args[1]))
		},
	}
	cmd.Flags().DurationVar(&wait, "wait", 40*time.Second, "how long to wait for the volume's primary")
	return cmd
}

func (c *cli) imageDeactivate() *cobra.Command {
	return &cobra.Command{
		Use:   "deactivate VOLUME PATH",
		Short: "End this node's right to write an image",
		Long: `Ends this node's right to write the image at PATH. If a local process has the image open for writing
over NBD, the command names it and returns. The image is then deactivated when the last such process
closes it.`,
		Example: `  trinas image deactivate vms images/100/vm-100-disk-0.raw`,
		Args:    cobra.ExactArgs(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			done, err := c.client().Release(cmd.Context(), args[0], args[1], 0)
			if err != nil {
				return err
			}
			if users := done.DeferredFor; len(users) > 0 {
				return c.print(term.Say(map[string]any{"deferred": text.Name(args[1]), "deferred_for": users},
					"Image %s stays active until it is closed by %s.\n", args[1], image.UsersText(users)))
			}
			return c.print(term.Say(map[string]text.Name{"inactive": text.Name(args[1])}, "Image %s is no longer active on this node.\n", args[1]))
		},
	}
}
