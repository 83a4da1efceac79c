package main

import (
	"errors"
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/cobra"

	"trinas/replica"
	"trinas/replica/text"
)

func (c *cli) imageSnapshots() *cobra.Command {
	var held bool
	cmd := &cobra.Command{
		Use:   "snapshots VOLUME [PATH]",
		Short: "List the snapshots of a volume's images, or of one image",
		Long: "Lists snapshots, the oldest first. USED is what a snapshot has, shared with others or not; with --held, HELD is what " +
			"its deletion would free. Snapshots outlive their image: one that was removed by mistake can be cloned from them. " +
			"If several images have had the same path and a snapshot of the same name, the earlier ones are listed as PATH#NUMBER. " +
			"trinas image clone and delete-snapshot take that as PATH; NUMBER is the field file of --json.",
		Args:              cobra.RangeArgs(1, 2),
		ValidArgsFunction: c.completeImages(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			path := ""
			if len(args) == 2 {
				path = args[1]
			}
			client := c.client()
			defer client.Close()
			list, err := client.Snapshots(cmd.Context(), args[0], path, held)
			if err != nil {
				return err
			}
			return c.print(show(list, snapshotTable))
		},
	}
	cmd.Flags().BoolVar(&held, "held", false, "say what the deletion of each would give back, which takes some milliseconds for each GiB")
	return cmd
}

func snapshotTable(list []replica.Snapshot) string {
	if len(list) == 0 {
		return "No snapshots.\n"
	}
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "SNAPSHOT\tIMAGE\tMADE\tSIZE\tUSED\tHELD")
	for _, s := range list {
		image, held := s.Address(list), "-"
		if s.Removed {
			image += " (removed)"
		}
		if s.HeldBytes != nil {
			held = text.Bytes(*s.HeldBytes)
		}
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%s\t%s\n", s.Name, image, s.Created.Local().Format("2006-01-02 15:04:05"), text.Bytes(s.SizeBytes), text.Bytes(s.UsedBytes), held)
	}
	w.Flush() // a strings.Builder takes everything
	return b.String()
}

func (c *cli) imageSnapshot() *cobra.Command {
	return &cobra.Command{
		Use:   "snapshot VOLUME NAME PATH...",
		Short: "Keep what images hold now, at once and at any size",
		Long: "Keeps what the images hold at this moment under NAME; of several images, such as the disks of one guest, it is the same moment. " +
			"It takes some milliseconds whatever their size, and room only for what is changed later. A guest that runs goes on: its disks " +
			"are as after a power cut then, unless its file systems were frozen before (qm guest cmd ID fsfreeze-freeze).",
		Args:              cobra.MinimumNArgs(3),
		ValidArgsFunction: c.completeImages(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.client()
			defer client.Close()
			if err := client.TakeSnapshot(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.print(say(map[string]any{"snapshot": args[1], "images": args[2:]}, "Snapshot %s is made.\n", args[1]))
		},
	}
}

func (c *cli) imageRollback() *cobra.Command {
	var yes bool
	cmd := &cobra.Command{
		Use:               "rollback VOLUME NAME PATH...",
		Short:             "Have images become what they were at a snapshot",
		Long:              "Has the images become what they were at the snapshot NAME, at once. What they hold now is lost. Refused while a guest uses one of them.",
		Args:              cobra.MinimumNArgs(3),
		ValidArgsFunction: c.completeImages(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			if !yes {
				return errors.New("what the images hold now would be lost: add --yes if that is wanted")
			}
			client := c.client()
			defer client.Close()
			if err := client.Rollback(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.print(say(map[string]any{"rolled_back_to": args[1], "images": args[2:]}, "They are as at snapshot %s.\n", args[1]))
		},
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "do it, without asking")
	return cmd
}

func (c *cli) imageDeleteSnapshot() *cobra.Command {
	return &cobra.Command{
		Use:               "delete-snapshot VOLUME NAME PATH...",
		Short:             "Delete a snapshot of images",
		Long:              "Deletes the snapshot NAME of these images, which may be gone. What it alone has comes back as free space by and by.",
		Args:              cobra.MinimumNArgs(3),
		ValidArgsFunction: c.completeImages(2),
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.client()
			defer client.Close()
			if err := client.DeleteSnapshot(cmd.Context(), args[0], args[1], args[2:]); err != nil {
				return err
			}
			return c.print(say(map[string]any{"deleted": args[1], "images": args[2:]}, "Snapshot %s is deleted.\n", args[1]))
		},
	}
}

func (c *cli) imageClone() *cobra.Command {
	var snapshot string
	cmd := &cobra.Command{
		Use:   "clone VOLUME PATH NEW",
		Short: "Make a new image of what another one holds, at once and at any size",
		Long: "Makes the image NEW, which holds what the one at PATH does now, or did at a snapshot. They share what neither changes; " +
			"each can be written to and removed without the other.",
		Args:              cobra.ExactArgs(3),
		ValidArgsFunction: c.completeImages(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			client := c.client()
			defer client.Close()
			if err := client.CloneImage(cmd.Context(), args[0], args[1], snapshot, args[2]); err != nil {
				return err
			}
			return c.print(say(map[string]any{"clone": args[2]}, "Image %s is made.\n", args[2]))
		},
	}
	cmd.Flags().StringVar(&snapshot, "snapshot", "", "the `name` of a snapshot of it to begin from")
	return cmd
}

// completeImages completes a volume, and images from the argument number first on.
func (c *cli) completeImages(first int) func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) < first {
			return c.completeVolume(cmd, args, prefix)
		}
		client := c.client()
		defer client.Close()
		images, err := client.Images(cmd.Context(), args[0], "")
		if err != nil {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		var paths []string
		for _, i := range images {
			paths = append(paths, string(i.Path))
		}
		return paths, cobra.ShellCompDirectiveNoFileComp
	}
}
