package main

import (
	"context"
	"errors"
	"fmt"

	"trinas/test/lab"
)

// restorePattern fills a new image by 1 MiB writes, as a restore does, with one flush at the end.
func restorePattern(sizeBytes int64) pattern {
	return pattern{name: "restore", size: 1 << 20, depth: 4, write: true, flush: int(sizeBytes >> 20), step: 1 << 20, glusterGoal: 1.2}
}

// restores lets servers take turns at that, and gives the median of each.
func (b *bench) restores(ctx context.Context, sizeBytes int64, servers []*server) ([]result, error) {
	p := restorePattern(sizeBytes)
	return b.medians(p, servers, func(i int) (result, error) {
		s, err := b.newImage(ctx, servers[i], sizeBytes)
		if err != nil {
			return result{}, err
		}
		r, err := once(ctx, s, p, int(sizeBytes>>20))
		return r, errors.Join(err, s.allocate(ctx, 0))
	})
}

// newImage makes one under a name that was never used.
func (b *bench) newImage(ctx context.Context, s *server, sizeBytes int64) (*server, error) {
	b.restored++
	s = s.of(fmt.Sprintf("restored%d.img", b.restored))
	return s, s.allocate(ctx, sizeBytes)
}

func megabytes(r result) float64 { return r.PerSecond * (1 << 20) / 1e6 }

// withTwice starts agents that log every byte. They and ours are warm.
func (b *longBench) withTwice(ctx context.Context, do func(*lab.Lab, *server) error) (err error) {
	opt := lab.Options{Binary: b.before, Dir: b.dir, Nodes: 3, Name: "twice"}
	if b.before == "" {
		opt.Binary, opt.Config = b.binary, "[log]\nlarge_once = false\n"
	}
	l, err := lab.Open(ctx, opt)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, l.Close(), l.Remove()) }()
	twice, err := startCluster(ctx, l)
	if err != nil {
		return err
	}
	twice.name = "twice"
	if err := errors.Join(b.ours.warm(ctx, crowdBytes), twice.warm(ctx, crowdBytes)); err != nil {
		return err
	}
	return do(l, twice)
}

// writtenOnce compares restores with those of agents that log every byte: all on one disk, then as if each had its own. For that each
// agent may write a quarter of what the three have written together, so that none is in another's way. The model has no latency of its own.
func (b *longBench) writtenOnce(ctx context.Context) error {
	return b.withTwice(ctx, func(_ *lab.Lab, twice *server) error { return b.compareRestores(ctx, twice) })
}

func (b *longBench) compareRestores(ctx context.Context, twice *server) error {
	servers := []*server{b.ours, twice}
	compare := func(where string) ([]result, error) {
		r, err := b.restores(ctx, b.imageBytes, servers)
		if err == nil {
			b.note(trial{Name: "restore, written once over twice: " + where, Value: r[0].PerSecond / r[1].PerSecond, Goal: 1.6,
				Detail: fmt.Sprintf("%.0f, %.0f MB/s", megabytes(r[0]), megabytes(r[1]))})
		}
		return r, err
	}
	r, err := compare("one disk")
	if err != nil {
		return err
	}
	const perGB = 1e6 / (1 << 20) // of 1000 requests
	b.note(trial{Name: "restore, processor time of three agents", Value: r[0].CPUPer1000Ops * perGB, Goal: 4, Most: true, Unit: " s/GB",
		Detail: fmt.Sprintf("written twice %.2f", r[1].CPUPer1000Ops*perGB)})
	each := int(3 * megabytes(r[0]) / 4)
	for _, pid := range append(b.ours.pids(), twice.pids()...) {
		limit, err := newDiskLimit(b.lab.Dir, pid)
		if err != nil {
			return err
		}
		defer limit.remove()
		if err := limit.set(0, each*1e6); err != nil {
			return err
		}
	}
	_, err = compare(fmt.Sprintf("a disk of %d MB/s each", each))
	return err
}
