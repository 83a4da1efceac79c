package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	vol "trinas/replica/volume"
	"trinas/test/lab"
)

// mergeTimeout bounds the wait for a merge. A rate is then computed from the progress so far.
const mergeTimeout = 30 * time.Second

// usedBytes is the space of the volume's images and snapshots. It falls as a merge proceeds.
func (c *cluster) usedBytes(ctx context.Context) (int64, error) {
	st, err := c.first.Volume(ctx, volume)
	return int64(st.UsedBytes), err
}

// mergeRates deletes a snapshot after which small parts of extents were changed, and one after
// which whole extents were. The snapshot has twice as much data as was changed.
func (b *scaleBench) mergeRates(ctx context.Context) error {
	few, many := int(b.scaled(512)), int(b.scaled(4096))
	for _, t := range []struct {
		name         string
		goal         float64 // extents a second
		base, change lab.Workload
	}{
		{"32 KiB per extent", 500, lab.Strided(2*changedRunBytes, loadDepth, many, vol.ExtentBytes),
			lab.Strided(changedRunBytes, loadDepth, many, vol.ExtentBytes)},
		{"whole extents", 150, lab.Strided(vol.ExtentBytes, 4, 2*few, vol.ExtentBytes),
			lab.Strided(vol.ExtentBytes, 4, few, 2*vol.ExtentBytes)},
	} {
		if err := b.withCluster(ctx, 3, "", func(c *cluster) error {
			return b.mergeRate(ctx, c, "merge of "+t.name, t.goal, t.base, t.change)
		}); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

func (b *scaleBench) mergeRate(ctx context.Context, c *cluster, name string, goal float64, base, change lab.Workload) error {
	neighbor, err := c.open(ctx, neighborBytes, "neighbor")
	if err != nil {
		return err
	}
	if err := c.writeAroundSnapshot(ctx, base, change); err != nil {
		return err
	}
	unix.Sync()
	guest := lab.Scattered(loadBytes, 1, neighborBytes)
	before, err := writeFor(ctx, neighbor, guest, b.scaledTime(4*time.Second))
	if err != nil {
		return err
	}
	full, err := c.usedBytes(ctx)
	if err != nil {
		return err
	}
	if err := c.agent.DeleteSnapshot(ctx, volume, "s", []string{imageName}); err != nil {
		return err
	}
	// The primary looks for garbage only at intervals. The clock starts at the last poll that shows
	// no progress.
	deleted, began, merged := time.Now(), time.Now(), 0
	progress := func(extents int) func() (bool, error) {
		return func() (bool, error) {
			used, err := c.usedBytes(ctx)
			if merged = int(full-used) / change.BlockBytes; merged == 0 {
				began = time.Now()
			}
			return merged >= extents, err
		}
	}
	if ok, err := poll(ctx, mergeTimeout, progress(1)); !ok || err != nil {
		return errors.Join(err, errors.New("the merge does not begin"))
	}
	beside, err := during(ctx, neighbor, guest, func() error {
		_, err := poll(ctx, mergeTimeout, progress(change.Count))
		return err
	})
	if err != nil {
		return err
	}
	took := time.Since(began)
	b.note(trial{Name: name, Value: float64(merged) / took.Seconds(), Goal: goal, Unit: " extents/s",
		Detail: fmt.Sprintf("%d of %d in %.1f s, from %.1f s after the deletion",
			merged, change.Count, took.Seconds(), began.Sub(deleted).Seconds())})

	alone := before
	if merged == change.Count {
		after, err := writeFor(ctx, neighbor, guest, b.scaledTime(4*time.Second))
		if err != nil {
			return err
		}
		alone = alone.then(after)
	}
	b.note(trial{Name: name + ": a neighbor's p99 over that without", Value: beside.millis(0.99) / alone.millis(0.99),
		Goal: 2, Most: true,
		Detail: fmt.Sprintf("%.2f ms of %d writes, %.2f ms of %d (before the merge %.2f ms)",
			beside.millis(0.99), beside.writes, alone.millis(0.99), alone.writes, before.millis(0.99))})
	return nil
}

// writeAroundSnapshot writes a new image, takes its snapshot "s", and writes to it again.
func (c *cluster) writeAroundSnapshot(ctx context.Context, before, after lab.Workload) error {
	image, err := c.open(ctx, 0, imageName)
	if err != nil {
		return err
	}
	if _, err := image.Write(ctx, before); err != nil {
		return err
	}
	if err := c.agent.TakeSnapshot(ctx, volume, "s", []string{imageName}); err != nil {
		return err
	}
	_, err = image.Write(ctx, after)
	return err
}

// mergesUnderWrites deletes the only snapshot of an image that a guest keeps writing to.
func (b *scaleBench) mergesUnderWrites(ctx context.Context) error {
	for _, t := range []struct {
		name      string
		depth     int
		perSecond float64
	}{{"600 writes a second", 4, 600}, {"unthrottled writes", loadDepth, 0}} {
		guest := lab.Scattered(loadBytes, t.depth, neighborBytes)
		guest.PerSecond = t.perSecond
		if err := b.withCluster(ctx, 3, "", func(c *cluster) error {
			return b.mergeUnderWrites(ctx, c, "merge under "+t.name, guest)
		}); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
	}
	return nil
}

func (b *scaleBench) mergeUnderWrites(ctx context.Context, c *cluster, name string, guest lab.Workload) error {
	image, err := c.open(ctx, neighborBytes, imageName)
	if err != nil {
		return err
	}
	merged, err := c.usedBytes(ctx)
	if err != nil {
		return err
	}
	if err := c.agent.TakeSnapshot(ctx, volume, "s", []string{imageName}); err != nil {
		return err
	}
	if _, err := writeFor(ctx, image, guest, 2*time.Second); err != nil {
		return err
	}
	finished := false
	done, err := during(ctx, image, guest, func() error {
		if err := c.agent.DeleteSnapshot(ctx, volume, "s", []string{imageName}); err != nil {
			return err
		}
		waiting, cancel := context.WithTimeout(ctx, mergeTimeout)
		defer cancel()
		err := c.first.AwaitMerged(waiting, volume, uint64(merged))
		if finished = err == nil; waiting.Err() != nil {
			return ctx.Err()
		}
		return err
	})
	if err != nil {
		return err
	}
	b.note(trial{Name: name + ": finishes", Value: oneIf(finished), Goal: 1,
		Detail: fmt.Sprintf("%.1f s after the deletion; %.0f writes/s to %d MiB",
			done.took.Seconds(), done.perSecond(), neighborBytes>>20)})
	return nil
}
