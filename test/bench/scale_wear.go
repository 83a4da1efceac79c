package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	vol "trinas/replica/volume"
	"trinas/test/lab"
)

const (
	checkpointsPerDay = 24 * 60
	// maxTableRecords is the number of appended checkpoints after which the agent rewrites its
	// table file. It does so earlier when they reach half the size of the base.
	maxTableRecords = 1440
	// checkpointTimeout bounds the wait for one checkpoint.
	checkpointTimeout = 2 * time.Minute
)

func checkpointEvery(interval time.Duration) string {
	return fmt.Sprintf("[checkpoint]\ninterval = %q\n", interval)
}

// checkpointFiles describes a replica's newest checkpoint, as seen in its directory.
type checkpointFiles struct {
	written         time.Time
	checkpointBytes int64  // of the file that each checkpoint replaces
	table           string // the file that checkpoints append to; "" if the agent has none
	tableBytes      int64
}

func statCheckpoint(dir string) (files checkpointFiles, err error) {
	info, err := os.Stat(filepath.Join(dir, vol.CheckpointFile))
	if err != nil {
		return files, err
	}
	files.written, files.checkpointBytes = info.ModTime(), info.Size()
	tables, err := filepath.Glob(filepath.Join(dir, "table.????????????????"))
	if err != nil || len(tables) == 0 {
		return files, err
	}
	files.table = tables[len(tables)-1]
	if info, err = os.Stat(files.table); errors.Is(err, fs.ErrNotExist) {
		return statCheckpoint(dir) // a rewrite has just replaced it
	} else if err != nil {
		return files, err
	}
	files.tableBytes = info.Size()
	return files, nil
}

// awaitCheckpoints waits for the first node's next checkpoints and describes each.
func (c *cluster) awaitCheckpoints(ctx context.Context, count int) (seen []checkpointFiles, err error) {
	dir := c.replicaDir(c.first)
	files, err := statCheckpoint(dir)
	for err == nil && len(seen) < count {
		last, ok := files.written, false
		ok, err = poll(ctx, checkpointTimeout, func() (changed bool, err error) {
			files, err = statCheckpoint(dir)
			return !files.written.Equal(last), err
		})
		if err == nil && !ok {
			err = fmt.Errorf("no checkpoint within %v", checkpointTimeout)
		}
		seen = append(seen, files)
	}
	return seen, err
}

// wear is what checkpoints write, derived from consecutive ones.
type wear struct {
	replacedBytes float64 // per checkpoint
	appendedBytes float64 // per checkpoint
	baseBytes     float64 // per rewrite of the table file
}

// measureWear averages over all checkpoints but the first. One that rewrites the table file does
// not count towards appendedBytes, since rewritesPerDay accounts for those.
func measureWear(seen []checkpointFiles) wear {
	w := wear{baseBytes: float64(seen[0].tableBytes)}
	appends := 0
	for i, files := range seen[1:] {
		w.replacedBytes += float64(files.checkpointBytes) / float64(len(seen)-1)
		if files.table == seen[i].table {
			w.appendedBytes += float64(files.tableBytes - seen[i].tableBytes)
			appends++
		}
	}
	if appends == 0 {
		w.appendedBytes = w.baseBytes / 2 // so much that every checkpoint rewrites the file
	} else {
		w.appendedBytes /= float64(appends)
	}
	return w
}

func (w wear) rewritesPerDay() float64 {
	if w.baseBytes == 0 {
		return 0
	}
	return checkpointsPerDay * max(w.appendedBytes/(w.baseBytes/2), 1.0/maxTableRecords)
}

func (w wear) bytesPerDay() float64 {
	return checkpointsPerDay*(w.replacedBytes+w.appendedBytes) + w.rewritesPerDay()*w.baseBytes
}

// checkpointWear extrapolates a day's checkpoints at 100 scattered writes a second. Time is
// compressed: the interval is shorter, and the rate higher by the same factor.
func (b *scaleBench) checkpointWear(ctx context.Context) error {
	const (
		interval         = 4 * time.Second
		checkpointWrites = 100 * 60
		checkpoints      = 4
		counter          = "trinas_volume_checkpoint_bytes_total"
	)
	shape := newShape(b.scaled(16<<40), scaleImages)
	return b.withCluster(ctx, 1, checkpointEvery(interval), func(c *cluster) error {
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
		// The window opens and closes with a checkpoint, so it has all the writes that these cover.
		seen, err := c.awaitCheckpoints(ctx, 1)
		if err != nil {
			return err
		}
		countedBefore, _ := c.first.Metric(ctx, counter) // an error shows in the second reading
		guests := lab.Scattered(loadBytes, loadDepth, shape.imageBytes)
		guests.PerSecond = checkpointWrites / interval.Seconds()
		done, err := during(ctx, images, guests, func() error {
			more, err := c.awaitCheckpoints(ctx, checkpoints)
			seen = append(seen, more...)
			return err
		})
		if err != nil {
			return err
		}
		w, writes := measureWear(seen), float64(done.writes)/checkpoints
		detail := fmt.Sprintf("a checkpoint of %.0f writes replaces %.0f KiB and appends %.0f KiB",
			writes, w.replacedBytes/1024, w.appendedBytes/1024)
		if counted, err := c.first.Metric(ctx, counter); err == nil {
			detail += fmt.Sprintf(" (by the agent's counter %.0f KiB)", (counted-countedBefore)/checkpoints/1024)
		} else if !errors.Is(err, lab.ErrNoMetric) {
			return err
		}
		w.appendedBytes *= checkpointWrites / writes
		b.note(trial{Name: fmt.Sprintf("checkpoints at 100 writes a second, %.3g TiB", gibibytes(shape.totalBytes())/1024),
			Value: w.bytesPerDay() / (1 << 30), Goal: 2, Most: true, Unit: " GiB a day",
			Detail: fmt.Sprintf("%s; %.1f rewrites of %.0f MiB a day", detail, w.rewritesPerDay(), w.baseBytes/(1<<20))})
		return nil
	})
}
