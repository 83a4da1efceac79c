package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"trinas/agent/control"
)

// What the trial of snapshots works with.
const (
	snapSmall   = "snap-small.img" // of crowdBytes
	snapPlain   = "snap-plain.img" // the same, and never has a snapshot
	snapLayers  = 30               // snapshots that lie under a read, each with a tenth of the image changed
	snapTimed   = 9                // snapshots and clones of which the median counts
	snapChanged = crowdBytes / loadBytes / 10
)

// snapshots measures what snapshots and clones cost: themselves, who writes meanwhile, and who reads and writes afterwards.
func (b *longBench) snapshots(ctx context.Context) error {
	agent := control.NewClient(b.lab.Nodes[0].Socket())
	defer agent.Close()
	for _, image := range []struct {
		name string
		size int64
	}{{snapSmall, crowdBytes}, {snapPlain, crowdBytes}, {longImage, b.longBytes}} {
		if err := b.ours.of(image.name).create(ctx, image.size); err != nil {
			return err
		}
	}
	for _, part := range []func(context.Context, *control.Client) error{b.snapshotSizes, b.snapshotPause, b.afterSnapshot, b.underSnapshots, b.besideDeletion} {
		unix.Sync()
		if err := b.ours.ready(ctx); err != nil {
			return err
		}
		if err := part(ctx, agent); err != nil {
			return err
		}
	}
	return nil
}

func (b *longBench) guest(image string, size int64, depth int) load {
	return load{at: b.ours, host: b.lab.Nodes[0].Host, image: image, sizeBytes: size, depth: depth}
}

// snapshotSizes takes snapshots and clones of a small and of a large image, which is written to between them.
func (b *longBench) snapshotSizes(ctx context.Context, agent *control.Client) error {
	times := map[string][]time.Duration{}
	for i := range snapTimed {
		for _, image := range []string{snapSmall, longImage} {
			if _, err := b.guest(image, crowdBytes, loadDepth).run(ctx, 100*time.Millisecond); err != nil {
				return err
			}
			name, began := fmt.Sprint("size", i), time.Now()
			if err := agent.TakeSnapshot(ctx, volume, name, []string{image}); err != nil {
				return err
			}
			taken := time.Now()
			if err := agent.CloneImage(ctx, volume, image, name, fmt.Sprintf("%s.clone%d", image, i)); err != nil {
				return err
			}
			times[image+" snapshot"] = append(times[image+" snapshot"], taken.Sub(began))
			times[image+" clone"] = append(times[image+" clone"], time.Since(taken))
		}
	}
	for _, what := range []string{"snapshot", "clone"} {
		small, large := middleTime(times[snapSmall+" "+what]), middleTime(times[longImage+" "+what])
		b.note(trial{Name: what + " of a large image, over a small one's", Value: large.Seconds() / small.Seconds(), Goal: 1.5, Most: true,
			Detail: fmt.Sprintf("%.1f ms for %d MiB, %.1f ms for %d", large.Seconds()*1000, b.longBytes>>20, small.Seconds()*1000, crowdBytes>>20)})
	}
	return nil
}

func middleTime(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

// snapshotPause takes snapshots of an image that a guest writes to.
func (b *longBench) snapshotPause(ctx context.Context, agent *control.Client) error {
	guest := b.guest(longImage, b.longBytes, 1)
	alone, err := guest.run(ctx, b.length())
	if err != nil {
		return err
	}
	stop, ended := context.WithCancel(ctx)
	failed := make(chan error, 1)
	taken := 0
	go func() {
		for stop.Err() == nil {
			if err := agent.TakeSnapshot(ctx, volume, fmt.Sprint("pause", taken), []string{longImage}); err != nil {
				failed <- err
				return
			}
			taken++
			select {
			case <-time.After(200 * time.Millisecond):
			case <-stop.Done():
			}
		}
		failed <- nil
	}()
	beside, err := guest.run(ctx, b.length())
	ended()
	if failure := <-failed; failure != nil {
		return failure
	}
	if err != nil {
		return err
	}
	b.note(trial{Name: "longest pause of a guest beside snapshots", Value: beside.millis(1), Goal: 50, Most: true, Unit: " ms",
		Detail: fmt.Sprintf("%d snapshots; without %.1f ms; medians %.2f, %.2f ms", taken, alone.millis(1), beside.millis(0.5), alone.millis(0.5))})
	for i := range taken {
		if err := agent.DeleteSnapshot(ctx, volume, fmt.Sprint("pause", i), []string{longImage}); err != nil {
			return err
		}
	}
	return nil
}

// afterSnapshot writes to an image as it is, and right after a snapshot, in turns.
func (b *longBench) afterSnapshot(ctx context.Context, agent *control.Client) error {
	var rates [2]float64
	for i := range b.rounds {
		for after, image := range []string{snapPlain, snapSmall} {
			if after == 1 {
				if err := agent.TakeSnapshot(ctx, volume, fmt.Sprint("after", i), []string{image}); err != nil {
					return err
				}
			}
			done, err := b.guest(image, crowdBytes, 1).run(ctx, 2*time.Second)
			if err != nil {
				return err
			}
			rates[after] += done.perSecond()
		}
	}
	b.note(trial{Name: "4 KiB writes right after a snapshot, over those without", Value: rates[1] / rates[0], Goal: 0.7,
		Detail: fmt.Sprintf("%.0f, %.0f a second", rates[1]/float64(b.rounds), rates[0]/float64(b.rounds))})
	return nil
}

// underSnapshots reads an image that has many snapshots, and one that has none, in turns.
func (b *longBench) underSnapshots(ctx context.Context, agent *control.Client) error {
	for i := range snapLayers {
		if err := agent.TakeSnapshot(ctx, volume, fmt.Sprint("layer", i), []string{snapSmall}); err != nil {
			return err
		}
		change := pattern{size: loadBytes, depth: loadDepth, write: true, step: loadBytes * (81001 + 1234*i)}
		if _, err := b.ours.of(snapSmall).bench(ctx, change, snapChanged); err != nil {
			return err
		}
	}
	read := pattern{size: loadBytes, depth: 1, step: smallStep}
	var took [2]time.Duration
	const reads = 20000
	for range b.rounds {
		for i, image := range []string{snapPlain, snapSmall} {
			t, err := b.ours.of(image).bench(ctx, read, reads)
			if err != nil {
				return err
			}
			took[i] += t
		}
	}
	b.note(trial{Name: fmt.Sprintf("4 KiB reads with %d snapshots, over those without", snapLayers), Value: took[0].Seconds() / took[1].Seconds(), Goal: 0.9,
		Detail: fmt.Sprintf("%.0f, %.0f a second", float64(reads*b.rounds)/took[1].Seconds(), float64(reads*b.rounds)/took[0].Seconds())})
	return nil
}

// besideDeletion deletes those snapshots while a guest writes to another image.
func (b *longBench) besideDeletion(ctx context.Context, agent *control.Client) error {
	guest := b.guest(snapPlain, crowdBytes, 1)
	alone, err := guest.run(ctx, b.length())
	if err != nil {
		return err
	}
	for i := range snapLayers {
		if err := agent.DeleteSnapshot(ctx, volume, fmt.Sprint("layer", i), []string{snapSmall}); err != nil {
			return err
		}
	}
	beside, err := guest.run(ctx, b.length())
	if err != nil {
		return err
	}
	b.note(trial{Name: "p99 of a guest beside the deletion of snapshots, over that without", Value: beside.millis(0.99) / alone.millis(0.99), Goal: 2, Most: true,
		Detail: fmt.Sprintf("%.1f, %.1f ms; medians %.2f, %.2f ms", beside.millis(0.99), alone.millis(0.99), beside.millis(0.5), alone.millis(0.5))})
	return nil
}
