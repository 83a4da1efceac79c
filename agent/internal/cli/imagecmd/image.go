package imagecmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/image"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/protect"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

func (c *Commands) ImageCommand() *cobra.Command {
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
		RunE: base.ShowHelp,
	}
	cmd.AddCommand(
		c.imageList(),
		c.imageTrim(),
		c.WithPaths(base.OnePath, c.imageDiff()),
		c.WithPaths(base.OnePath, c.imageImport()),
		c.WithPaths(base.OnePath, c.imageExport()),
		c.WithPaths(base.OnePath, c.imageResize()),
		c.WithPaths(base.OnePath, c.imageRemove()),
		c.WithPaths(base.OnePath, c.imageSnapshots()),
		c.WithPaths(base.PathsAfterName, c.imageSnapshot()),
		c.WithPaths(base.PathsAfterName, c.imageRollback()),
		c.WithPaths(base.PathsAfterName, c.imageDeleteSnapshot()),
		c.WithPaths(base.TwoPaths, c.imageClone()),
		c.WithPaths(base.OnePath, c.imageActivate()),
		c.WithPaths(base.OnePath, c.imageDeactivate()),
	)
	return cmd
}

func (c *Commands) imageList() *cobra.Command {
	var vmid string
	cmd := &cobra.Command{
		Use:   "list [VOLUME|GUEST]",
		Short: "List the images, and the nodes where each is active",
		Long: `Lists the images of all volumes, of one, or of a guest. USED includes the data that an image shares
with others, and excludes its snapshots. "trinas df" shows how the images add up to the used space.`,
		Example: `  trinas image list
  trinas image list vms
  trinas image list 100`,
		Annotations:       map[string]string{base.OneVolumeAtATime: "yes"},
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			images, err := c.Client().Images(cmd.Context(), args[0], vmid)
			if err != nil {
				return err
			}
			return c.Print(term.Show(images, ImageTable))
		},
	}
	cmd.Flags().StringVar(&vmid, "guest", "", "only the images of the guest with this `number`")
	return cmd
}

// ImageTable has a line for each image.
func ImageTable(images []control.Image) string {
	if len(images) == 0 {
		return "No images.\n"
	}
	w := term.NewTable("IMAGE", "SIZE", "USED", "ACTIVE ON", "REFUSED TO")
	for _, i := range images {
		writers, barred := base.OrNone(strings.Join(i.Writers, ",")), base.OrNone(strings.Join(i.Barred, ","))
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

func (c *Commands) imageActivate() *cobra.Command {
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
			if err := c.Client().ActivateForMigration(cmd.Context(), args[0], args[1], os.Getenv("PVE_MIGRATED_FROM"), wait); err != nil {
				return err
			}
			return c.Print(term.Say(map[string]text.Name{"active": text.Name(args[1])}, "Image %s is active on this node.\n", args[1]))
		},
	}
	cmd.Flags().DurationVar(&wait, "wait", 40*time.Second, "how long to wait for the volume's primary")
	return cmd
}

func (c *Commands) imageDeactivate() *cobra.Command {
	var guest string
	cmd := &cobra.Command{
		Use:   "deactivate VOLUME|GUEST [PATH]",
		Short: "End this node's right to write an image",
		Long: `Ends this node's right to write the image at PATH. If a local process has the image open for writing
over NBD, the command names it and returns. The image is then deactivated when the last such process
closes it.

A guest's number without PATH stands for all its images that are active on this node. Stop the guest
first.`,
		Example: `  trinas image deactivate vms images/100/vm-100-disk-0.raw
  trinas image deactivate 100`,
		Args: func(cmd *cobra.Command, args []string) error {
			if guest != "" {
				return cobra.ExactArgs(1)(cmd, args)
			}
			return cobra.RangeArgs(1, 2)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if guest != "" {
				return c.deactivateGuest(cmd.Context(), args[0], guest)
			}
			if len(args) == 1 {
				return base.UsageError(cmd, errors.New("missing argument PATH"))
			}
			done, err := c.Client().Release(cmd.Context(), args[0], args[1], 0)
			if err != nil {
				return err
			}
			if users := done.DeferredFor; len(users) > 0 {
				return c.Print(term.Say(map[string]any{"deferred": text.Name(args[1]), "deferred_for": users},
					"Image %s stays active until it is closed by %s.\n", args[1], image.UsersText(users)))
			}
			return c.Print(term.Say(map[string]text.Name{"inactive": text.Name(args[1])}, "Image %s is no longer active on this node.\n", args[1]))
		},
	}
	cmd.Flags().StringVar(&guest, "guest", "", "instead of PATH, all images in VOLUME of the guest with this `number`")
	return cmd
}

// guestDeactivation is the result for one image of a guest.
type guestDeactivation struct {
	Path      text.Name `json:"path"`
	Requested bool      `json:"requested"`           // false if it was not active on this node
	ActiveOn  []string  `json:"active_on,omitempty"` // other nodes
	control.Deactivation
}

// deactivateGuest deactivates a guest's images in one volume. A failure for one does not stop the others.
func (c *Commands) deactivateGuest(ctx context.Context, volume, guest string) (failure error) {
	if err := protect.CheckGuest(guest, false); err != nil {
		return err
	}
	images, err := c.Client().Images(ctx, volume, guest)
	if err != nil {
		return err
	}
	st, err := c.Client().Status(ctx)
	if err != nil {
		return err
	}
	if st.Status == nil {
		return replica.ErrNoIdentity
	}
	results := []guestDeactivation{}
	for _, i := range images {
		r := guestDeactivation{Path: i.Path, Requested: i.WritersUnknown || slices.Contains(i.Writers, st.Node.Name)}
		r.ActiveOn = slices.DeleteFunc(i.Writers, func(node string) bool { return node == st.Node.Name })
		if r.Requested {
			if r.Deactivation, err = c.Client().Release(ctx, volume, string(i.Path), 0); err != nil {
				failure = errors.Join(failure, err)
				continue
			}
		}
		results = append(results, r)
	}
	return errors.Join(c.Print(term.Show(results, deactivationsText)), failure)
}

func deactivationsText(results []guestDeactivation) string {
	if len(results) == 0 {
		return "No image was deactivated.\n"
	}
	var b strings.Builder
	for _, r := range results {
		switch {
		case len(r.DeferredFor) > 0:
			fmt.Fprintf(&b, "Image %s stays active until it is closed by %s.\n", r.Path, image.UsersText(r.DeferredFor))
		case r.Requested:
			fmt.Fprintf(&b, "Image %s is no longer active on this node.\n", r.Path)
		default:
			fmt.Fprintf(&b, "Image %s was not active on this node.\n", r.Path)
		}
		if len(r.ActiveOn) > 0 {
			fmt.Fprintf(&b, "It is still active on %s.\n", text.List(r.ActiveOn, "and"))
		}
	}
	return b.String()
}
