package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/test/lab"
)

// peerPattern is a job by which trinas is compared with Ceph.
type peerPattern struct {
	name string
	job
	cold      bool // none of the data is cached
	newBlocks bool // on a new image
	secondary bool // trinas has its primary on another node than the guest's
	goal      float64
}

func peerPatterns() []peerPattern {
	return []peerPattern{
		{name: "4 KiB write, depth 1", job: job{"randwrite", 4096, 1}, goal: 4.5},
		{name: "4 KiB write, depth 16", job: job{"randwrite", 4096, 16}, goal: 9},
		{name: "4 KiB write on a secondary", job: job{"randwrite", 4096, 16}, secondary: true},
		{name: "1 MiB write to new blocks", job: job{"write", 1 << 20, 4}, newBlocks: true, goal: 1.5},
		{name: "1 MiB overwrite", job: job{"randwrite", 1 << 20, 4}, goal: 1.2},
		{name: "4 KiB read, depth 1", job: job{"randread", 4096, 1}, goal: 6.6},
		{name: "4 KiB read, depth 16", job: job{"randread", 4096, 16}, goal: 6.1},
		{name: "4 KiB read, depth 1, cold", job: job{"randread", 4096, 1}, cold: true},
		{name: "4 KiB read, depth 16, cold", job: job{"randread", 4096, 16}, cold: true},
		{name: "4 KiB write, depth 16, cold", job: job{"randwrite", 4096, 16}, cold: true},
		{name: "1 MiB overwrite, cold", job: job{"randwrite", 1 << 20, 4}, cold: true},
	}
}

// peerBench has trinas, Ceph and the builds of -against take turns.
type peerBench struct {
	bench
	systems []*system
	images  map[*system][]string // each system's main image, which is fully written
	created int                  // new images so far
	second  *system              // another cluster of trinas, or nil
}

// measurePeers runs the part "ceph". On failure the labs' folders stay.
func measurePeers(ctx context.Context, s settings) (f *figures, err error) {
	b := &peerBench{settings: s, started: time.Now(), images: map[*system][]string{}}
	var labs []*lab.Lab
	defer func() {
		for _, l := range labs {
			if err = errors.Join(err, l.Close()); err != nil {
				err = fmt.Errorf("%w\nlogs are in %s", err, l.Dir)
			} else {
				err = l.Remove()
			}
		}
	}()
	start := func(binary string) (*system, error) {
		l, err := lab.Open(ctx, lab.Options{Binary: binary, Dir: s.dir, Nodes: 3, Name: fmt.Sprint("p", len(labs))})
		if err != nil {
			return nil, err
		}
		labs = append(labs, l)
		return startTrinas(ctx, l, binary)
	}
	ours, err := start(s.binary)
	if err != nil {
		return nil, err
	}
	ours.name, b.scratch = ourName, labs[0].Dir
	b.say("start Ceph")
	ceph, err := startCeph(ctx, labs[0], 2*s.imageBytes+1<<30)
	if err != nil {
		return nil, err
	}
	b.systems = []*system{ours, ceph}
	for _, binary := range s.otherBuilds() {
		other, err := start(binary)
		if err != nil {
			return nil, err
		}
		b.systems = append(b.systems, other)
	}
	if b.pattern.MatchString("fairness: " + apartName) {
		if b.second, err = start(s.binary); err != nil {
			return nil, err
		}
	}
	return b.run(ctx)
}

func (b *peerBench) run(ctx context.Context) (f *figures, err error) {
	f = &figures{Date: time.Now().Format(time.DateOnly), Machine: describeMachine(), ImageBytes: b.imageBytes, Seconds: b.seconds, Rounds: b.rounds}
	for _, s := range b.systems {
		b.say("%s: fill an image of %d MiB", s.name, b.imageBytes>>20)
		if b.images[s], err = s.create(ctx, imageName, b.imageBytes); err != nil {
			return nil, err
		}
		// Overwrite it until the log of trinas has its full size.
		for written := -b.imageBytes; written < warmMiB<<20; written += b.imageBytes {
			if err := b.pass(ctx, s, "write", b.images[s], b.imageBytes); err != nil {
				return nil, err
			}
		}
	}
	for _, p := range peerPatterns() {
		if !b.pattern.MatchString(p.name) {
			continue
		}
		row, err := b.compare(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", p.name, err)
		}
		f.Peers = append(f.Peers, row)
	}
	if b.pattern.MatchString("limits") {
		if f.Limits, err = b.limits(ctx); err != nil {
			return nil, fmt.Errorf("limits: %w", err)
		}
	}
	if f.Long, err = b.steady(ctx); err != nil {
		return nil, err
	}
	f.Fairness, err = b.fairness(ctx)
	return f, err
}

// pass reads or writes a whole image.
func (b *peerBench) pass(ctx context.Context, s *system, mode string, image []string, sizeBytes int64) error {
	_, err := s.fio(ctx, time.Hour, guestRun{job{mode, 1 << 20, 4}, image, sizeBytes, true})
	return err
}

// compare returns each system's median run of a pattern.
func (b *peerBench) compare(ctx context.Context, p peerPattern) (peerRow, error) {
	row := peerRow{Pattern: p.name, RequestBytes: p.size, Goal: p.goal}
	runs := make([][]peerResult, len(b.systems))
	for range b.rounds {
		for i, s := range b.systems {
			r, err := b.turn(ctx, s, p)
			if err != nil {
				return row, err
			}
			runs[i] = append(runs[i], r)
			b.say("%-28s %-8s %7.0f/s, p99 %.2f ms", p.name, s.name, r.PerSecond, r.P99Millis)
		}
	}
	for _, r := range runs {
		median := medianBy(r, func(r peerResult) float64 { return r.PerSecond })
		median.Settled = spreadBy(r, func(r peerResult) float64 { return r.SettledPerSecond })
		median.P99 = spreadBy(r, func(r peerResult) float64 { return r.P99Millis })
		row.Results = append(row.Results, median)
	}
	return row, nil
}

func (b *peerBench) turn(ctx context.Context, s *system, p peerPattern) (r peerResult, err error) {
	run := guestRun{p.job, b.images[s], b.imageBytes, p.cold}
	s.onSecondary = p.secondary
	defer func() { s.onSecondary = false }()
	if p.newBlocks {
		run.imageBytes, run.once = b.imageBytes/2, true
		b.created++
		name := fmt.Sprintf("new%d.img", b.created)
		if run.image, err = s.create(ctx, name, run.imageBytes); err != nil {
			return r, err
		}
		r, err = b.measure(ctx, s, run, false)
		return r, errors.Join(err, s.remove(ctx, name))
	}
	if !p.cold && p.mode == "randread" {
		if err := errors.Join(s.prepare(ctx, false), b.pass(ctx, s, "read", run.image, run.imageBytes)); err != nil {
			return r, err
		}
	}
	return b.measure(ctx, s, run, p.cold)
}

// settle returns once the disk is idle and the system is ready for a run.
func (b *peerBench) settle(ctx context.Context, s *system, cold bool) error {
	if _, _, err := finishBackgroundWrites(ctx, b.scratch); err != nil {
		return err
	}
	return s.prepare(ctx, cold)
}

// measure makes one run. What the system writes in the background afterwards counts as its own.
func (b *peerBench) measure(ctx context.Context, s *system, run guestRun, cold bool) (peerResult, error) {
	if err := b.settle(ctx, s, cold); err != nil {
		return peerResult{}, err
	}
	before, err := readMachineUse(b.scratch)
	if err != nil {
		return peerResult{}, err
	}
	done, err := s.fio(ctx, b.length(), run)
	if err != nil {
		return peerResult{}, err
	}
	busy, after, err := finishBackgroundWrites(ctx, b.scratch)
	if err != nil {
		return peerResult{}, err
	}
	resident, err := s.residentBytes()
	requests := float64(done[0].requests)
	return peerResult{
		System:           s.name,
		PerSecond:        done[0].perSecond(),
		SettledPerSecond: requests / (done[0].took + busy).Seconds(),
		P99Millis:        done[0].p99.Seconds() * 1000,
		CPUMicros:        (after.cpu - before.cpu).Seconds() * 1e6 / requests,
		DiskFactor:       float64(after.writtenBytes-before.writtenBytes) / requests / float64(run.size),
		ResidentBytes:    resident,
	}, err
}
