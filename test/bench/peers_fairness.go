package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// fairnessRow shows what a quiet guest and a busy guest cost each other on one system. Each
// guest's figures are from the run in which its ratio was the median.
type fairnessRow struct {
	Busy   string `json:"busy"`
	System string `json:"system"`

	QuietP99Alone  float64 `json:"quiet_p99_ms_alone"`
	QuietP99Beside float64 `json:"quiet_p99_ms_beside"`
	QuietAlone     float64 `json:"quiet_per_second_alone"`
	QuietBeside    float64 `json:"quiet_per_second_beside"`
	BusyAlone      float64 `json:"busy_per_second_alone"`
	BusyBeside     float64 `json:"busy_per_second_beside"`
}

const (
	fairP99Goal  = 3   // the quiet guest's p99 over its p99 alone, at most
	fairBusyGoal = 0.8 // the busy guest's speed over its speed alone, at least
)

func (r fairnessRow) p99Ratio() float64   { return r.QuietP99Beside / r.QuietP99Alone }
func (r fairnessRow) quietRatio() float64 { return r.QuietBeside / r.QuietAlone }
func (r fairnessRow) busyRatio() float64  { return r.BusyBeside / r.BusyAlone }

func busyGuests() []peerPattern {
	return []peerPattern{
		{name: "4 KiB writes, depth 128", job: job{"randwrite", 4096, 128}},
		{name: "1 MiB writes, depth 128", job: job{"randwrite", 1 << 20, 128}},
		{name: "64 KiB discards, depth 128", job: job{"randtrim", 64 << 10, 128}},
	}
}

const apartName = "two clusters"

// apart returns a system whose quiet guest has the second cluster to itself. The guests then share
// only the machine, so no scheduler in trinas could keep them further apart.
func (b *peerBench) apart(ctx context.Context) (*system, error) {
	ours := b.systems[0]
	s := *ours
	s.name = apartName
	s.prepare = func(ctx context.Context, cold bool) error {
		return errors.Join(ours.prepare(ctx, cold), b.second.prepare(ctx, cold))
	}
	image, err := b.second.create(ctx, imageName, b.imageBytes)
	if err != nil {
		return nil, err
	}
	b.images[&s] = image
	return &s, b.pass(ctx, b.second, "write", image, b.imageBytes)
}

// fairness runs a guest that writes 4 KiB at depth 1 beside each kind of busy guest.
func (b *peerBench) fairness(ctx context.Context) (rows []fairnessRow, err error) {
	systems := slices.Clip(b.systems)
	if b.second != nil {
		s, err := b.apart(ctx)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", apartName, err)
		}
		systems = append(systems, s)
	}
	for _, busy := range busyGuests() {
		if !b.pattern.MatchString("fairness: " + busy.name) {
			continue
		}
		runs := make([][]fairnessRow, len(systems))
		for range b.rounds {
			for i, s := range systems {
				row := fairnessRow{Busy: busy.name, System: s.name}
				if err := b.besideBusy(ctx, s, busy.job, &row); err != nil {
					return nil, fmt.Errorf("%s: %w", busy.name, err)
				}
				runs[i] = append(runs[i], row)
				b.say("%-36s %-8s p99 %.1f times, the busy guest %.2f", busy.name, s.name, row.p99Ratio(), row.busyRatio())
			}
		}
		for _, r := range runs {
			row, ofBusy := medianBy(r, fairnessRow.p99Ratio), medianBy(r, fairnessRow.busyRatio)
			row.BusyAlone, row.BusyBeside = ofBusy.BusyAlone, ofBusy.BusyBeside
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// besideBusy runs the quiet guest, the busy guest, and then both.
func (b *peerBench) besideBusy(ctx context.Context, s *system, load job, row *fairnessRow) error {
	quiet := guestRun{job: job{"randwrite", 4096, 1}, image: b.images[s], imageBytes: b.imageBytes}
	busy := guestRun{job: load, imageBytes: b.imageBytes / 4, once: load.mode == "randtrim"}
	return b.withImage(ctx, s, busy.imageBytes, func(image []string) error {
		busy.image = image
		var done []jobResult
		for i, runs := range [][]guestRun{{quiet}, {busy}, {quiet, busy}} {
			if i == 1 || i == 2 && busy.once { // discards need data
				if err := b.pass(ctx, s, "write", image, busy.imageBytes); err != nil {
					return err
				}
			}
			if err := b.settle(ctx, s, false); err != nil {
				return err
			}
			results, err := s.fio(ctx, b.length(), runs...)
			if err != nil {
				return err
			}
			done = append(done, results...)
		}
		row.QuietP99Alone, row.QuietP99Beside = done[0].p99.Seconds()*1000, done[2].p99.Seconds()*1000
		row.QuietAlone, row.QuietBeside = done[0].perSecond(), done[2].perSecond()
		row.BusyAlone, row.BusyBeside = done[1].perSecond(), done[3].perSecond()
		return nil
	})
}
