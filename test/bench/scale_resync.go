package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"trinas/test/lab"
)

// converge has a node resync beside a guest that scatters writes at half of resync.rate. During one
// pass over the image the guest writes as much as the log holds, so a resync that needs the log
// from its beginning never ends. The sizes depend on the smallest log, and -shrink leaves them.
func (b *scaleBench) converge(ctx context.Context) error {
	const (
		imageBytes = 512 << 20
		rateBytes  = 32 << 20
		blockBytes = 16 << 10
		maxResyncs = 3
		timeout    = 2 * time.Minute
	)
	config := fmt.Sprintf("%s[resync]\nrate = \"%d\"\n", lab.SmallLogConfig, rateBytes)
	return b.withCluster(ctx, 3, config, func(c *cluster) error {
		if err := c.last.Shutdown(ctx); err != nil {
			return err
		}
		image, err := c.open(ctx, imageBytes, imageName)
		if err != nil {
			return err
		}
		guest := lab.Scattered(blockBytes, 32, imageBytes)
		guest.PerSecond = rateBytes / 2 / blockBytes
		ended := false
		done, err := during(ctx, image, guest, func() error {
			if err := c.last.Start(ctx); err != nil {
				return err
			}
			waiting, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			err := c.last.AwaitCatchUp(waiting, volume, c.first, maxResyncs)
			if ended = err == nil; errors.Is(err, lab.ErrResyncRestarts) || waiting.Err() != nil {
				return ctx.Err()
			}
			return err
		})
		if err != nil {
			return err
		}
		resyncs, err := c.resyncs()
		if err != nil {
			return err
		}
		b.note(trial{Name: "resync beside a guest at half its rate: ends", Value: oneIf(ended), Goal: 1,
			Detail: fmt.Sprintf("%.1f s, %d resync-begin; %d MiB at %d MiB/s, the guest wrote %.1f MiB/s",
				done.took.Seconds(), resyncs, imageBytes>>20, rateBytes>>20, done.perSecond()*blockBytes/(1<<20))})
		return nil
	})
}

// resyncs counts the resyncs that the last node has begun. Without one, a trial has no result.
func (c *cluster) resyncs() (int, error) {
	resyncs, err := c.last.Events("resync-begin")
	if err == nil && resyncs == 0 {
		err = errors.New("the node has caught up without a resync")
	}
	return resyncs, err
}

// interruption disturbs the resync of a cluster's last node, and returns the primary afterwards.
type interruption func(context.Context, *cluster) (*lab.Node, error)

// interrupt measures how much more than the missing image a replica receives if its resync is
// interrupted halfway. The rate and the checkpoint interval are the defaults.
func (b *scaleBench) interrupt(ctx context.Context) error {
	restart := func(end func(*lab.Node, context.Context) error) interruption {
		return func(ctx context.Context, c *cluster) (*lab.Node, error) {
			if err := end(c.last, ctx); err != nil {
				return nil, err
			}
			return c.first, c.last.Start(ctx)
		}
	}
	handOver := func(ctx context.Context, c *cluster) (*lab.Node, error) {
		return c.Nodes[1], c.agent.SetPrimary(ctx, volume, c.Nodes[1].Name)
	}
	for _, t := range []struct {
		name string
		do   interruption
	}{
		{"a restart", restart((*lab.Node).Shutdown)},
		{"SIGKILL", restart((*lab.Node).Crash)},
		{"a change of primary", handOver},
	} {
		if err := b.withCluster(ctx, 3, lab.SmallLogConfig, func(c *cluster) error {
			return b.interruptOnce(ctx, c, t.name, t.do)
		}); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

func (b *scaleBench) interruptOnce(ctx context.Context, c *cluster, name string, do interruption) error {
	imageBytes := max(b.scaled(1024)<<20, lab.SmallLogOverflowBytes)
	if err := c.last.Shutdown(ctx); err != nil {
		return err
	}
	if _, err := c.open(ctx, imageBytes, imageName); err != nil {
		return err
	}
	received, err := c.rejoin(ctx, func(before int64) (*lab.Node, error) {
		if err := c.last.AwaitReceived(ctx, before+imageBytes/2); err != nil {
			return nil, err
		}
		if ended, err := c.last.Events("resync-end"); err != nil || ended > 0 {
			return nil, errors.Join(err, errors.New("the resync ended before the interruption"))
		}
		return do(ctx, c)
	})
	if err != nil {
		return err
	}
	resyncs, err := c.resyncs()
	if err != nil {
		return err
	}
	b.note(trial{Name: "fetched again after " + name, Value: mebibytes(received - imageBytes),
		Goal: 64, Most: true, Unit: " MiB",
		Detail: fmt.Sprintf("received %.0f MiB for %d MiB; %d resync-begin", mebibytes(received), imageBytes>>20, resyncs)})
	return nil
}

// rejoin starts the last node and returns how many bytes it receives until it is UpToDate. If
// meanwhile is not nil, it is called with the node's ReceivedBytes before the start, and returns
// the primary.
func (c *cluster) rejoin(ctx context.Context, meanwhile func(before int64) (*lab.Node, error)) (int64, error) {
	before, err := c.last.ReceivedBytes()
	if err != nil {
		return 0, err
	}
	if err := c.last.Start(ctx); err != nil {
		return 0, err
	}
	primary := c.first
	if meanwhile != nil {
		if primary, err = meanwhile(before); err != nil {
			return 0, err
		}
	}
	if err := c.last.AwaitCatchUp(ctx, volume, primary, math.MaxInt); err != nil {
		return 0, err
	}
	after, err := c.last.ReceivedBytes()
	return after - before, err
}

// missedWrites measures what a resync fetches for a few scattered writes to a fully written image.
func (b *scaleBench) missedWrites(ctx context.Context) error {
	imageBytes := b.scaled(4096) << 20
	guest := lab.Scattered(loadBytes, loadDepth, imageBytes)
	guest.Count = int(b.scaled(1024))
	return b.withCluster(ctx, 3, lab.SmallLogConfig, func(c *cluster) error {
		image, err := c.open(ctx, imageBytes, imageName)
		if err != nil {
			return err
		}
		if err := c.missWrites(ctx, image, guest); err != nil {
			return err
		}
		received, err := c.rejoin(ctx, nil)
		if err != nil {
			return err
		}
		if _, err := c.resyncs(); err != nil {
			return err
		}
		b.note(trial{Name: "fetched for missed 4 KiB writes", Value: mebibytes(received), Unit: " MiB", NoGoal: true,
			Detail: fmt.Sprintf("%d writes (%.2f MiB) in %d MiB",
				guest.Count, mebibytes(int64(guest.Count)*loadBytes), imageBytes>>20)})
		return nil
	})
}

// reboot has a node miss five minutes of 5,000 writes a second, which are made as fast as possible.
// The log's limit is set, because the default depends on the size of the file system.
func (b *scaleBench) reboot(ctx context.Context) error {
	const (
		logLimit   = "16GiB"
		imageBytes = 256 << 20
	)
	guest := lab.Scattered(loadBytes, 128, imageBytes)
	guest.Count = int(b.scaled(5 * 60 * 5000))
	return b.withCluster(ctx, 3, fmt.Sprintf("[log]\nlimit = %q\n", logLimit), func(c *cluster) error {
		image, err := c.open(ctx, imageBytes, imageName)
		if err != nil {
			return err
		}
		if err := c.last.Shutdown(ctx); err != nil {
			return err
		}
		stopped := time.Now()
		if _, err := image.Write(ctx, guest); err != nil {
			return err
		}
		started := time.Now()
		if _, err := c.rejoin(ctx, nil); err != nil {
			return err
		}
		resyncs, err := c.last.Events("resync-begin")
		if err != nil {
			return err
		}
		b.note(trial{Name: "resyncs after a five-minute reboot", Value: float64(resyncs), Most: true,
			Detail: fmt.Sprintf("log.limit %s; %d writes in %.0f s, caught up in %.1f s",
				logLimit, guest.Count, started.Sub(stopped).Seconds(), time.Since(started).Seconds())})
		return nil
	})
}

// missWrites stops the last node, and runs a workload that it cannot get from the log.
func (c *cluster) missWrites(ctx context.Context, image *lab.Images, guest lab.Workload) error {
	if err := c.last.AwaitCatchUp(ctx, volume, c.first, math.MaxInt); err != nil {
		return err
	}
	if err := c.last.Shutdown(ctx); err != nil {
		return err
	}
	if _, err := image.Write(ctx, guest); err != nil {
		return err
	}
	// A temporary file pushes those writes out of the log, and leaves nothing to fetch.
	filler, err := c.open(ctx, lab.SmallLogOverflowBytes, "filler")
	if err != nil {
		return err
	}
	return filler.Remove(ctx)
}

// largeResync has a node miss scattered writes to a volume whose encoded table exceeds 1 GiB. A guest
// writes during the resync.
func (b *scaleBench) largeResync(ctx context.Context) error {
	shape := newShape(b.scaled(8<<40), scaleImages)
	shape.snapshots, shape.runs = 30, 1
	return b.withCluster(ctx, 3, lab.SmallLogConfig, func(c *cluster) error {
		if err := c.plant(ctx, shape); err != nil {
			return err
		}
		if _, err := c.startPlanted(ctx); err != nil {
			return err
		}
		images, err := c.open(ctx, 0, imageNames(shape.images)...)
		if err != nil {
			return err
		}
		guest := lab.Scattered(loadBytes, loadDepth, shape.imageBytes)
		guest.Count = int(b.scaled(5000))
		if err := c.missWrites(ctx, images, guest); err != nil {
			return err
		}
		var received int64
		guest.Depth, guest.Count, guest.PerSecond = 1, 0, 200
		done, err := during(ctx, images, guest, func() (err error) {
			received, err = c.rejoin(ctx, nil)
			return err
		})
		resyncs, err2 := c.resyncs()
		_, peak, err3 := lab.Memory(c.last.PID())
		if err := errors.Join(err, err2, err3); err != nil {
			return err
		}
		b.note(trial{Name: fmt.Sprintf("start and resync with a table of %.3g TiB", gibibytes(shape.totalBytes())/1024),
			Value: done.took.Seconds(), Unit: " s", NoGoal: true,
			Detail: fmt.Sprintf("%d resync-begin; received %.0f MiB; peak RSS %.2f GiB; a guest's longest write %.0f ms",
				resyncs, mebibytes(received), gibibytes(peak), done.millis(1))})
		return nil
	})
}
