package monitorcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"trinas/agent/control"
	"trinas/agent/internal/bench"
	"trinas/agent/internal/cli/base"
	"trinas/agent/internal/term"
	"trinas/replica"
	"trinas/replica/text"
)

const (
	minBenchTime = 100 * time.Millisecond
	maxBenchTime = 10 * time.Minute // every latency is kept in memory
)

// benchReport is the result of trinas bench.
type benchReport struct {
	Volume       string         `json:"volume"`
	Node         string         `json:"node"`          // that sent the requests
	Primary      string         `json:"primary"`       // at the start
	PrimaryAfter string         `json:"primary_after"` // it follows the requests, so it may have moved to Node
	Replicas     int            `json:"replicas"`
	UpToDate     int            `json:"up_to_date"`  // of those, at the start
	ImageBytes   uint64         `json:"image_bytes"` // the part of the scratch image that was used
	Results      []bench.Result `json:"results"`
}

func (c *Commands) BenchCommand() *cobra.Command {
	var size, duration string
	cmd := &cobra.Command{
		Use:   "bench VOLUME",
		Short: "Measure a volume's IOPS, throughput and latency",
		Long: `Measures VOLUME as a guest on this node would see it: over NBD, on a scratch image, with
incompressible data. It runs sequential 1 MiB requests at queue depth 4, and random 4 KiB requests
at depths 1 and 16. Every write is synced on a majority of the nodes. Running guests are slowed
down, and lower the results.

The first test fills the scratch image. Without --size it stops after its share of the time, and
the other tests use the part that it has written. Reads may come from the page cache, unless --size
exceeds the nodes' memory.

The volume needs twice the image's size in free space. The agent removes the image, even if this
command is killed.`,
		Example: `  trinas bench vms
  trinas bench vms --size 200G --duration 2m`,
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: c.CompleteVolume,
		RunE: func(cmd *cobra.Command, args []string) error {
			o, err := benchOptions(size, duration)
			if err != nil {
				return err
			}
			o.FillAll = cmd.Flags().Changed("size")
			report, err := c.bench(cmd.Context(), args[0], o)
			if errors.Is(err, context.Canceled) {
				return fmt.Errorf("benchmark of volume %s: interrupted", args[0])
			}
			if err != nil {
				return err
			}
			return c.Print(term.Show(report, benchText))
		},
	}
	cmd.Flags().StringVar(&size, "size", "1G", "`size` of the scratch image")
	cmd.Flags().StringVar(&duration, "duration", "30s", "`time` for all tests together")
	return cmd
}

func benchOptions(size, duration string) (o bench.Options, err error) {
	if o.SizeBytes, err = text.ParseBytes(size); err != nil {
		return o, fmt.Errorf("--size: %w", err)
	}
	if o.SizeBytes -= o.SizeBytes % bench.LargeBytes; o.SizeBytes == 0 {
		return o, fmt.Errorf("--size: %s is too small: give at least 1M", size)
	}
	if o.Duration, err = text.ParseDuration(duration); err != nil {
		return o, fmt.Errorf("--duration: %w", err)
	}
	if o.Duration < minBenchTime || o.Duration > maxBenchTime {
		return o, fmt.Errorf("--duration: %s is out of range: give between 100ms and 10m", duration)
	}
	return o, nil
}

func (c *Commands) bench(ctx context.Context, volume string, o bench.Options) (benchReport, error) {
	client := c.Client()
	report := benchReport{Volume: volume}
	err := client.WithScratch(ctx, volume, o.SizeBytes, func(disk control.Disk) error {
		status, err := client.Status(ctx)
		if err != nil {
			return err
		}
		report.describe(status)
		filling := ""
		if o.FillAll {
			filling = ", plus the time to fill it"
		}
		_ = c.ErrOut.Printf("Measuring volume %s on a scratch image of %s for about %v%s. Guests will be slower meanwhile.\n",
			volume, text.Bytes(o.SizeBytes), o.Duration, filling)
		line := base.NewProgress(c.ErrOut, c.JSON || !c.ErrOut.IsTerminal)
		defer line.End()
		o.Socket, o.Export = disk.Socket, disk.Export
		o.Starting = func(p bench.Pattern) { line.Say(fmt.Sprintf("%s, depth %d", p.Name(), p.Depth)) }
		if report.Results, report.ImageBytes, err = bench.Run(ctx, o); err != nil {
			return fmt.Errorf("benchmark of volume %s: %w", volume, err)
		}
		after, err := base.VolumeOf(ctx, client, volume)
		report.PrimaryAfter = after.Primary
		return err
	})
	return report, err
}

// describe records the circumstances that the results depend on.
func (r *benchReport) describe(status control.Status) {
	r.Node = status.Node.Name
	for _, v := range status.Volumes {
		if v.Name != r.Volume {
			continue
		}
		r.Primary = v.Primary
		for _, one := range v.Replicas {
			if one.Role == replica.RoleWitness {
				continue
			}
			if r.Replicas++; one.State == replica.UpToDate {
				r.UpToDate++
			}
		}
	}
}

func benchText(r benchReport) string {
	w := term.NewTable("TEST", "BLOCK", "DEPTH", "IOPS", "THROUGHPUT", "MEDIAN", "P99")
	for _, t := range r.Results {
		w.Printf("%s\t%s\t%d\t%.0f\t%s/s\t%.2f ms\t%.2f ms\n", t.Name(), strings.Replace(text.Bytes(uint64(t.BlockBytes)), ".0", "", 1),
			t.Depth, t.IOPS, text.Bytes(uint64(t.BytesPerSecond)), t.P50.Seconds()*1000, t.P99.Seconds()*1000)
	}
	w.Printf("\nMeasured on %s with %s of data. The primary was %s, and %d of %d replicas were UpToDate.\n",
		r.Node, text.Bytes(r.ImageBytes), r.Primary, r.UpToDate, r.Replicas)
	if r.PrimaryAfter != r.Primary {
		w.Printf("The primary moved to %s during the run. Run it again for results with one primary.\n", base.OrNone(r.PrimaryAfter))
	}
	fmt.Fprint(w, "Writes were synced on a majority. Reads may have come from the page cache: to measure the\n"+
		"disks, give a --size that exceeds the nodes' memory.\n")
	return w.String()
}
