package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

const (
	steadyShareGoal   = 0.7 // the worst second's throughput over the median's, at least
	steadyLongestGoal = 100 // ms
)

func steadyGuests() []peerPattern {
	return []peerPattern{
		{name: "steady: 4 KiB writes, depth 16", job: job{"randwrite", 4096, 16}},
		{name: "steady: 1 MiB overwrites, depth 4", job: job{"randwrite", 1 << 20, 4}},
	}
}

// steady has each system write for -long-time, which must include checkpoints. It takes so long that it
// runs only if -pattern asks for it.
func (b *peerBench) steady(ctx context.Context) (trials []trial, err error) {
	for _, p := range steadyGuests() {
		if b.pattern.String() == "" || !b.pattern.MatchString(p.name) {
			continue
		}
		for _, s := range b.systems {
			b.say("%s: %s", p.name, s.name)
			found, err := b.steadyTurn(ctx, s, p)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", p.name, err)
			}
			trials = append(trials, found...)
		}
	}
	return trials, nil
}

// steadyTurn runs the guest beside ten synced writes a second to a plain file. Those show whether a
// stall is the disk's.
func (b *peerBench) steadyTurn(ctx context.Context, s *system, p peerPattern) ([]trial, error) {
	log := filepath.Join(b.scratch, "steady")
	guest := guestRun{job: p.job, imageBytes: b.imageBytes,
		image: slices.Concat(b.images[s], []string{"--write_iops_log=" + log, "--log_avg_msec=1000"})}
	bare := guestRun{job: job{"write", 4096, 1}, imageBytes: 1 << 20,
		image: []string{"--ioengine=psync", "--sync=dsync", "--direct=1", "--overwrite=1", "--rate_iops=10", "--filename=" + log + ".bare"}}
	if err := b.settle(ctx, s, false); err != nil {
		return nil, err
	}
	before, err := readMachineUse(b.scratch)
	if err != nil {
		return nil, err
	}
	done, err := s.fio(ctx, b.longTime, guest, bare)
	if err != nil {
		return nil, err
	}
	_, after, err := finishBackgroundWrites(ctx, b.scratch)
	logged, err2 := os.ReadFile(log + "_iops.1.log")
	if err := errors.Join(err, err2); err != nil {
		return nil, err
	}
	seconds := requestsBySecond(string(logged), int(b.longTime/time.Second))
	name, others := p.name+": "+s.name+": ", s != b.systems[0]
	return []trial{
		{Name: name + "worst second over median", Value: slices.Min(seconds) / middle(seconds), Goal: steadyShareGoal, NoGoal: others,
			Detail: fmt.Sprintf("median %.0f/s, mean %.0f/s, %.1f disk bytes per byte", middle(seconds), done[0].perSecond(),
				float64(after.writtenBytes-before.writtenBytes)/float64(done[0].requests)/float64(p.size))},
		{Name: name + "longest write", Value: done[0].longest.Seconds() * 1000, Unit: " ms", Goal: steadyLongestGoal, Most: true, NoGoal: others,
			Detail: fmt.Sprintf("p99 %.1f ms; the plain file's longest: %.0f ms", done[0].p99.Seconds()*1000, done[1].longest.Seconds()*1000)},
	}, nil
}

// requestsBySecond reads fio's log of IOPS. A second without a line had no requests. The last second is
// left out, because it is incomplete.
func requestsBySecond(log string, seconds int) []float64 {
	all := make([]float64, max(seconds-1, 1))
	for line := range strings.Lines(log) {
		var millis, requests int
		if _, err := fmt.Sscanf(line, "%d, %d,", &millis, &requests); err != nil {
			continue
		}
		if second := (millis+500)/1000 - 1; second >= 0 && second < len(all) {
			all[second] = float64(requests)
		}
	}
	return all
}
