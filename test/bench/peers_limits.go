package main

import (
	"context"
	"fmt"
	"path/filepath"
)

// bareFileBytes is the size of each file with which the bare disk is measured.
const bareFileBytes = 256 << 20

// limits measures what no system can exceed on this machine: the bare disk with the writes that three
// copies need, and the delay that a busy guest causes just by sharing the disk and the processors.
func (b *peerBench) limits(ctx context.Context) (trials []trial, err error) {
	ours := b.systems[0] // whose host runs fio
	bare := func(file int, load job, options ...string) guestRun {
		name := "--filename=" + filepath.Join(b.scratch, fmt.Sprint("bare", file))
		return guestRun{job: load, image: append(options, "--direct=1", "--overwrite=1", name), imageBytes: bareFileBytes}
	}
	synced := func(file, size int) guestRun {
		return bare(file, job{"write", size, 1}, "--ioengine=psync", "--sync=dsync")
	}
	median := func(figure func([]jobResult) float64, runs ...guestRun) float64 {
		var all []float64
		for range b.rounds {
			if err == nil {
				err = b.settle(ctx, ours, false)
			}
			var done []jobResult
			if err == nil {
				done, err = ours.fio(ctx, b.length(), runs...)
			}
			if err != nil {
				return 0
			}
			all = append(all, figure(done))
		}
		return middle(all)
	}
	speed := func(done []jobResult) float64 { return done[0].perSecond() }
	p99 := func(done []jobResult) float64 { return done[0].p99.Seconds() * 1000 }
	note := func(name, unit string, value float64) {
		trials = append(trials, trial{Name: "the bare disk: " + name, Value: value, NoGoal: true, Unit: unit})
	}
	note("4 KiB, synced, to each of three files at once", "/s", median(speed, synced(0, 4096), synced(1, 4096), synced(2, 4096)))
	note("1 MiB, synced, to each of three files at once", "/s", median(speed, synced(0, 1<<20), synced(1, 1<<20), synced(2, 1<<20)))
	note("1 MiB, not synced, depth 8", "/s", median(speed, bare(0, job{"randwrite", 1 << 20, 8}, "--ioengine=libaio")))
	note("p99 of a synced 4 KiB, alone", " ms", median(p99, synced(0, 4096)))
	for _, busy := range busyGuests()[:2] { // discards would need new data for each run
		guest := guestRun{job: busy.job, image: b.images[ours], imageBytes: b.imageBytes}
		note("the same beside a guest of trinas with "+busy.name, " ms", median(p99, synced(0, 4096), guest))
	}
	return trials, err
}
