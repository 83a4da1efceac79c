package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
)

// scaleImages is the number of guests in the rows with large tables.
const scaleImages = 300

func gibibytes(bytes int64) float64 { return float64(bytes) / (1 << 30) }

// largeTable runs one agent with 40 TiB and 30 snapshots of each image. A guest scatters writes
// over all images during some checkpoints, whose interval is shortened.
func (b *scaleBench) largeTable(ctx context.Context, runs int) error {
	const checkpoints = 3
	shape := newShape(b.scaled(40<<40), scaleImages)
	shape.snapshots, shape.runs = 30, runs
	name := fmt.Sprintf("%.3g TiB, %d x 32 KiB per changed extent: ", gibibytes(shape.totalBytes())/1024, runs)
	return b.withCluster(ctx, 1, checkpointEvery(5*time.Second), func(c *cluster) error {
		if err := c.plant(ctx, shape); err != nil {
			return err
		}
		unix.Sync()
		start, err := c.startPlanted(ctx)
		if err != nil {
			return err
		}
		b.note(trial{Name: name + "start", Value: start.Seconds(), Goal: 30, Most: true, Unit: " s",
			Detail: "until the first write is acknowledged; the table is in the page cache"})

		images, err := c.open(ctx, 0, imageNames(shape.images)...)
		if err != nil {
			return err
		}
		guest := lab.Scattered(loadBytes, 1, shape.imageBytes)
		guest.PerSecond = 1000
		done, err := during(ctx, images, guest, func() error {
			_, err := c.awaitCheckpoints(ctx, checkpoints)
			return err
		})
		if err != nil {
			return err
		}
		stall, err := c.first.Metric(ctx, "trinas_volume_checkpoint_stall_seconds")
		switch {
		case errors.Is(err, lab.ErrNoMetric):
			b.note(trial{Name: name + "checkpoint stall is reported", Goal: 1, Detail: err.Error()})
		case err != nil:
			return err
		default:
			b.note(trial{Name: name + "checkpoint stall", Value: stall * 1000, Goal: 10, Most: true, Unit: " ms",
				Detail: "the agent's own metric"})
		}
		b.note(trial{Name: name + "longest write", Value: done.millis(1), Unit: " ms", NoGoal: true,
			Detail: fmt.Sprintf("%d writes across %d checkpoints", done.writes, checkpoints)})
		b.note(trial{Name: name + "p99 of those writes", Value: done.millis(0.99), Unit: " ms", NoGoal: true})

		snapshot := trial{Name: name + "another snapshot is accepted", Value: 1, Goal: 1,
			Detail: fmt.Sprintf("%d exist", shape.images*shape.snapshots)}
		if err := c.agent.TakeSnapshot(ctx, volume, "another", imageNames(1)); err != nil {
			snapshot.Value, snapshot.Detail = 0, err.Error()
		}
		b.note(snapshot)

		now, peak, err := lab.Memory(c.first.PID())
		if err != nil {
			return err
		}
		b.note(trial{Name: name + "peak RSS", Value: gibibytes(peak), Goal: 7, Most: true, Unit: " GiB",
			Detail: fmt.Sprintf("%.2f GiB at the end", gibibytes(now))})
		return nil
	})
}

// cpuPerWrite compares the CPU time of three agents with 16 TiB with that of three with 16 GiB.
func (b *scaleBench) cpuPerWrite(ctx context.Context) error {
	small, large := newShape(16<<30, scaleImages), newShape(b.scaled(16<<40), scaleImages)
	return b.withCluster(ctx, 3, "", func(smallCluster *cluster) error {
		return b.withCluster(ctx, 3, "", func(largeCluster *cluster) error {
			return b.compareCPU(ctx, [2]*cpuSide{{cluster: smallCluster, shape: small}, {cluster: largeCluster, shape: large}})
		})
	})
}

// cpuSide is one of the two clusters that cpuPerWrite compares.
type cpuSide struct {
	*cluster
	shape  tableShape
	images *lab.Images
}

func (b *scaleBench) compareCPU(ctx context.Context, sides [2]*cpuSide) error {
	const hotBytes = 1 << 20 // of each image
	for _, s := range sides {
		if err := s.plant(ctx, s.shape); err != nil {
			return err
		}
	}
	for _, s := range sides {
		_, err := s.startPlanted(ctx)
		if err == nil {
			s.images, err = s.open(ctx, hotBytes, imageNames(scaleImages)...)
		}
		if err != nil {
			return err
		}
	}
	// The same working set is written for longer than a checkpoint interval. The scattered writes
	// are fewer, because each leaves a fragment on the disk that has to be freed afterwards.
	for _, t := range []struct {
		name   string
		length time.Duration
		span   func(tableShape) int64
	}{
		{"the first MiB of each image", 64 * time.Second, func(tableShape) int64 { return hotBytes }},
		{"the whole volume", 12 * time.Second, func(s tableShape) int64 { return s.imageBytes }},
	} {
		done, err := alternate(ctx, sides, b.scaledTime(t.length), t.span)
		if err != nil {
			return err
		}
		b.note(trial{
			Name:  fmt.Sprintf("CPU per write, %.3g TiB over 16 GiB: %s", gibibytes(sides[1].shape.totalBytes())/1024, t.name),
			Value: done[1].cpuMicros() / done[0].cpuMicros(), Goal: 1.3, Most: true,
			Detail: fmt.Sprintf("%.0f, %.0f µs; %d writes each at %.0f, %.0f/s", done[1].cpuMicros(), done[0].cpuMicros(),
				done[0].writes, done[1].perSecond(), done[0].perSecond())})
	}
	return nil
}

// alternate has both clusters take the same number of writes in short turns. A cluster's CPU time
// also counts during the other's turns, when it collects garbage and writes checkpoints.
func alternate(ctx context.Context, sides [2]*cpuSide, length time.Duration, span func(tableShape) int64) (done [2]loaded, err error) {
	const turnWrites = 3000
	var before [2]time.Duration
	unix.Sync()
	for i, s := range sides {
		if before[i], err = s.processorTime(); err != nil {
			return done, err
		}
	}
	for began := time.Now(); time.Since(began) < length; {
		for i, s := range sides {
			guests := lab.Scattered(loadBytes, loadDepth, span(s.shape))
			guests.Count = turnWrites
			turn := time.Now()
			if _, err := s.images.Write(ctx, guests); err != nil {
				return done, err
			}
			done[i] = done[i].then(loaded{writes: turnWrites, took: time.Since(turn)})
		}
	}
	for i, s := range sides {
		after, err := s.processorTime()
		if err != nil {
			return done, err
		}
		done[i].cpu = after - before[i]
	}
	return done, nil
}
