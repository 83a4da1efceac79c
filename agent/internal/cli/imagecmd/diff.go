package imagecmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/term"
	"trinas/replica/text"
	"trinas/replica/volume"
)

// imageDiff is the output of trinas image diff.
type imageDiff struct {
	SizeBytes      uint64                `json:"size_bytes"` // at the second snapshot
	WrittenBytes   uint64                `json:"written_bytes"`
	DiscardedBytes uint64                `json:"discarded_bytes"`
	Ranges         []volume.ChangedRange `json:"ranges,omitzero"` // absent with --summary
}

func (c *Commands) imageDiff() *cobra.Command {
	var summary bool
	cmd := &cobra.Command{
		Use:   "diff VOLUME PATH FROM TO",
		Short: "List the byte ranges that changed between two snapshots",
		Long: `Lists the ranges of the image at PATH that were written or discarded between the snapshots FROM and
TO. Each may also be the ID of a restore point. The command reads no data, so a block that was
rewritten with the same content counts too.

A copy of FROM becomes equal to TO if you resize it to the size of TO, copy the ranges of the type
data, and clear those of the type zero.`,
		Example: `  trinas image diff vms images/100/vm-100-disk-0.raw monday tuesday
  trinas image diff vms:100/vm-100-disk-0.raw monday tuesday --json`,
		Args:              cobra.ExactArgs(4),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			diff, err := readDiff(cmd.Context(), c.Client(), args, summary)
			if err != nil {
				return err
			}
			return c.Print(term.Result{Value: diff, Text: diff.text}) // it has only numbers
		},
	}
	cmd.Flags().BoolVarP(&summary, "summary", "s", false, "show only the totals")
	return cmd
}

// readDiff takes the arguments VOLUME PATH FROM TO.
func readDiff(ctx context.Context, client *control.Client, args []string, summary bool) (d imageDiff, err error) {
	if !summary {
		d.Ranges = []volume.ChangedRange{}
	}
	for offset := uint64(0); ; {
		part, err := client.Changes(ctx, args[0], args[1], args[2], args[3], offset)
		if err != nil {
			return d, err
		}
		for _, r := range part.Ranges {
			if r.Zero {
				d.DiscardedBytes += r.Length
			} else {
				d.WrittenBytes += r.Length
			}
		}
		if !summary {
			d.Ranges = append(d.Ranges, part.Ranges...)
		}
		if d.SizeBytes, offset = part.SizeBytes, part.Next; offset >= part.SizeBytes {
			return d, nil
		}
	}
}

func (d imageDiff) text() string {
	w := term.NewTable()
	if len(d.Ranges) > 0 {
		fmt.Fprintln(w, "OFFSET\tLENGTH\tTYPE")
	}
	for _, r := range d.Ranges {
		kind := "data"
		if r.Zero {
			kind = "zero"
		}
		w.Printf("%d\t%d\t%s\n", r.Offset, r.Length, kind)
	}
	return w.String() + fmt.Sprintf("%s written and %s discarded, of %s\n", text.Bytes(d.WrittenBytes), text.Bytes(d.DiscardedBytes), text.Bytes(d.SizeBytes))
}
