package monitorcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

func (c *Commands) DFCommand() *cobra.Command {
	var summary, wear bool
	var guest string
	cmd := &cobra.Command{
		Use:   "df [VOLUME|GUEST]",
		Short: "Show the space of volumes, guests and images, and when a volume will be full",
		Long: `Shows each volume's capacity, used and free space, and then what uses the space. All sizes are
those of one replica. Volumes on the same nodes share their free space, if they are in the same
pool. The column POOL appears once a volume is in a named pool.

PROVISIONED is the sum of the images' sizes, which may exceed the capacity. GROWTH is the trend of
the last seven days, and appears after one day. FULL IN also counts the growth of the other volumes
that share the free space.

For an image, SIZE is what the guest sees, and DATA is the part of it that is allocated. UNIQUE is
the space that only the image, its snapshots and its restore points use. SHARED is the space that it
has in common with its ORIGIN or its clones, and counts once in the volume. "trinas image snapshots
--held" shows the space of each snapshot.

With --wear it lists the disks of all nodes instead. GUEST WRITES is the data written to the node's
replicas on a disk, or to all its replicas if the disk holds the log. DISK WRITES is the kernel's
count for the whole disk, so it includes the file system's journal and all other users of the disk.
It is unknown on ZFS. Both cover PERIOD, which starts over when the node's agent starts. PER DAY is
the average of DISK WRITES, and appears after one hour.`,
		Example: `  trinas df
  trinas df --summary
  trinas df 100
  trinas df --wear`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			if wear && len(args) > 0 {
				return errors.New("--wear lists disks, which the volumes share: run trinas df --wear without a volume")
			}
			if wear {
				return c.showWear(cmd.Context())
			}
			space, err := c.Client().Space(cmd.Context(), strings.Join(args, ""), !summary)
			if err != nil {
				return err
			}
			if guest != "" && !keepGuest(&space, guest) {
				return fmt.Errorf("guest %q has no images there: trinas df lists all guests", guest)
			}
			return c.Print(term.Show(space, func(s control.Space) string { return SpaceText(s, !summary, guest == "") }))
		},
	}
	cmd.Flags().BoolVarP(&summary, "summary", "s", false, "show only one line for each volume")
	cmd.Flags().StringVar(&guest, "guest", "", "show only the images of the guest with this `number`")
	cmd.Flags().BoolVar(&wear, "wear", false, "show the bytes that guests wrote, and the bytes that reached each disk")
	cmd.MarkFlagsMutuallyExclusive("summary", "guest", "wear")
	return cmd
}

// keepGuest removes all other guests and their volumes, and reports whether anything is left.
func keepGuest(space *control.Space, guest string) bool {
	for i := range space.Volumes {
		v := &space.Volumes[i]
		v.Guests = slices.DeleteFunc(v.Guests, func(g control.GuestSpace) bool { return g.Guest != guest })
	}
	space.Volumes = slices.DeleteFunc(space.Volumes, func(v control.VolumeSpace) bool { return len(v.Guests) == 0 && v.Error == "" })
	return len(space.Volumes) > 0
}

// SpaceText has a line for each volume, followed by its images and its other content if asked for.
func SpaceText(s control.Space, images, other bool) string {
	if len(s.Volumes) == 0 {
		return base.NoVolumes
	}
	pools := base.PoolColumn(slices.ContainsFunc(s.Volumes, func(v control.VolumeSpace) bool { return v.Pool != "" }))
	w := term.NewTable("VOLUME", "CAPACITY", "USED", "FREE", "USE%", "PROVISIONED", "QUOTA", "GROWTH", "FULL IN"+pools.Cell("POOL"))
	for _, v := range s.Volumes {
		capacityLine(w, v, pools)
	}
	for _, v := range s.Volumes {
		switch {
		case v.Error != "":
			w.Printf("\nThe content of %s is unknown: %s\n", v.Volume, v.Error)
		case v.Outdated:
			w.Printf("\nThe numbers of %s may be out of date, because its primary does not answer: see trinas status\n", v.Volume)
		}
		if !images || v.Error != "" {
			continue
		}
		w.Printf("\n%s\n", usedSum(v))
		guestLines(w, v.Guests)
		if other {
			contentLines(w, v.Other)
		}
	}
	return w.String()
}

func capacityLine(w io.Writer, v control.VolumeSpace, pools base.PoolColumn) {
	capacity, free, use, provisioned, quota := "?", "?", "?", "?", "-"
	if v.Error == "" {
		provisioned = text.Bytes(v.ProvisionedBytes)
	}
	if v.Served {
		percent := func(n uint64) float64 { return 100 * float64(n) / float64(max(v.CapacityBytes, 1)) }
		capacity, free, use = text.Bytes(v.CapacityBytes), text.Bytes(v.FreeBytes), fmt.Sprintf("%.0f%%", percent(v.UsedBytes))
		if v.ProvisionedBytes > v.CapacityBytes {
			provisioned += fmt.Sprintf(" (%.0f%%)", percent(v.ProvisionedBytes))
		}
	}
	if v.QuotaBytes > 0 {
		quota = text.Bytes(v.QuotaBytes)
	}
	growth, full := growthText(v.Growth)
	fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s\t%s%s\n", v.Volume, capacity, base.UsedText(v.UsedBytes, v.SizeUnknown), free, use, provisioned, quota, growth, full,
		pools.Cell(cmp.Or(v.Pool, replica.DefaultPool)))
}

func growthText(g *control.Growth) (growth, full string) {
	if g == nil {
		return "not known yet", "-"
	}
	if growth = text.Bytes(uint64(max(g.BytesPerDay, -g.BytesPerDay))) + "/day"; g.BytesPerDay < 0 {
		growth = "-" + growth
	}
	switch days := g.DaysUntilFull; {
	case days == nil:
		return growth, "-"
	case *days < 2:
		return growth, fmt.Sprintf("%.0f hours", *days*24)
	case *days > 365:
		return growth, "over a year"
	default:
		return growth, fmt.Sprintf("%.0f days", *days)
	}
}

// usedSum shows how a volume's used space adds up.
func usedSum(v control.VolumeSpace) string {
	sum := fmt.Sprintf("%s: %s used = %s unique + %s shared + %s other content", v.Volume,
		text.Bytes(v.UsedBytes), text.Bytes(v.UniqueBytes), text.Bytes(v.SharedBytes), text.Bytes(v.OtherBytes))
	if v.TrashBytes > 0 {
		sum += fmt.Sprintf(" + %s trash", text.Bytes(v.TrashBytes))
	}
	if v.ReclaimingBytes > 0 {
		sum += fmt.Sprintf(" + %s being reclaimed", text.Bytes(v.ReclaimingBytes))
	}
	return sum
}

// guestLines has a line for each image, and a total for each guest that has several.
func guestLines(w io.Writer, guests []control.GuestSpace) {
	if len(guests) > 0 {
		fmt.Fprintln(w, "\nGUEST\tIMAGE\tSIZE\tDATA\tUNIQUE\tSHARED\tSNAPSHOTS\tPOINTS\tORIGIN")
	}
	line := func(guest, name string, s control.ImageSizes, origin string) {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%d\t%s\n", base.OrNone(guest), name, text.Bytes(s.SizeBytes), text.Bytes(s.DataBytes),
			text.Bytes(s.UniqueBytes), text.Bytes(s.SharedBytes), s.Snapshots, s.Points, base.OrNone(origin))
	}
	for _, g := range guests {
		for _, im := range g.Images {
			name, origin := string(im.Path), string(im.Origin)
			if im.Removed {
				name += " (removed)"
			}
			if im.OriginSnapshot != "" {
				origin += "@" + im.OriginSnapshot
			}
			line(g.Guest, name, im.ImageSizes, origin)
		}
		if len(g.Images) > 1 {
			line(g.Guest, "total", g.ImageSizes, "")
		}
	}
}

func contentLines(w io.Writer, content []control.ContentSpace) {
	if len(content) > 0 {
		fmt.Fprintln(w, "\nCONTENT\tDIRECTORY\tFILES\tUSED")
	}
	for _, c := range content {
		fmt.Fprintf(w, "%s\t%s\t%d\t%s\n", c.Content, cmp.Or(c.Directory, "-"), c.Files, text.Bytes(c.UsedBytes))
	}
}
