package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"trinas/test/lab"
)

const (
	besideRequest = 256 << 10 // what Linux' client writes at once
	besideBytes   = 256 << 20 // 4 s at 1 Gbit/s
)

// besideRestore has a guest write 4 KiB at a time, each synced, while an image is restored with 64 requests under way: over the network
// that most small clusters have, and over one that is faster than the disk. What the guest notices of that is the trial.
func (b *longBench) besideRestore(ctx context.Context) error {
	return b.withTwice(ctx, func(l *lab.Lab, twice *server) error {
		for _, net := range []struct{ name, rate string }{{"1 Gbit/s", "1gbit"}, {"loopback", ""}} {
			if err := errors.Join(b.lab.SetRate(ctx, net.rate), l.SetRate(ctx, net.rate)); err != nil {
				return err
			}
			var guests [2]loaded
			servers := []*server{b.ours, twice}
			r, err := b.medians(pattern{name: "beside, " + net.name}, servers, func(i int) (result, error) { return b.beside(ctx, servers[i], &guests[i]) })
			if err != nil {
				return err
			}
			if guests[0].writes == 0 || guests[1].writes == 0 {
				b.say("%s: a restore is over too soon for a guest to be measured", net.name)
				continue
			}
			name := "a guest beside a restore, " + net.name
			b.note(trial{Name: name + ": median", Value: guests[0].millis(0.5), Goal: 20, Most: true, Unit: " ms",
				Detail: fmt.Sprintf("written twice %.1f ms", guests[1].millis(0.5))})
			b.note(trial{Name: name + ": p99, once over twice", Value: guests[0].millis(0.99) / guests[1].millis(0.99), Goal: 1.05, Most: true,
				Detail: fmt.Sprintf("%.1f, %.1f ms; restore %.0f, %.0f MB/s", guests[0].millis(0.99), guests[1].millis(0.99), megabytes(r[0]), megabytes(r[1]))})
		}
		return nil
	})
}

// beside makes one restore, of which it counts MiB, and adds to guest what that has done wholly within it.
func (b *longBench) beside(ctx context.Context, s *server, guest *loaded) (result, error) {
	image, err := b.newImage(ctx, s, besideBytes)
	if unix.Sync(); err == nil {
		err = s.ready(ctx)
	}
	if err != nil {
		return result{}, err
	}
	var took time.Duration
	restored := make(chan error, 1)
	go func() {
		var err error
		took, err = image.bench(ctx, pattern{size: besideRequest, depth: 64, write: true, step: besideRequest}, besideBytes/besideRequest)
		restored <- err
	}()
	time.Sleep(turnTime)
	for {
		done, err := load{at: s, host: s.host, image: imageName, sizeBytes: crowdBytes, depth: 1}.run(ctx, turnTime)
		if err != nil || len(restored) > 0 {
			err = errors.Join(err, <-restored, image.allocate(ctx, 0))
			return result{PerSecond: besideBytes / (1 << 20) / took.Seconds()}, err
		}
		*guest = guest.then(done)
	}
}
