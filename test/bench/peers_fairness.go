package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// fairnessRow shows what a quiet guest and a busy guest cost each other on one system.
type fairnessRow struct {
	Busy   string `json:"busy"`
	System string `json:"system"`

	QuietP99Alone  float64 `json:"quiet_p99_ms_alone"`
	QuietP99Beside float64 `json:"quiet_p99_ms_beside"`
	QuietAlone     float64 `json:"quiet_per_second_alone"`
	QuietBeside    float64 `json:"quiet_per_second_beside"`
	BusyAlone      float64 `json:"busy_per_second_alone"`
	BusyBeside     float64 `json:"busy_per_second_beside"`

	P99Beside spread `json:"quiet_p99_beside_rounds"` // of all rounds, in the median run only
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

// fairnessSetup is a system with the images of both guests. They stay for all runs, because the
// removal of an image would disturb the next one.
type fairnessSetup struct {
	*system
	quiet, busy []string
}

// fairnessSetups returns each system's setup, and perhaps one whose quiet guest has the second cluster
// to itself. Its guests share only the machine, so no scheduler in trinas could keep them further apart.
func (b *peerBench) fairnessSetups(ctx context.Context) (setups []fairnessSetup, err error) {
	filled := func(s *system, name string, sizeBytes int64) (image []string) {
		if err == nil {
			image, err = s.create(ctx, name, sizeBytes)
		}
		if err == nil {
			err = b.pass(ctx, s, "write", image, sizeBytes)
		}
		return image
	}
	for _, s := range b.systems {
		setups = append(setups, fairnessSetup{s, b.images[s], filled(s, "busy.img", b.busyBytes())})
	}
	if b.second != nil {
		ours := setups[0]
		apart := *ours.system
		apart.name = apartName
		apart.prepare = func(ctx context.Context, cold bool) error {
			return errors.Join(ours.prepare(ctx, cold), b.second.prepare(ctx, cold))
		}
		setups = append(setups, fairnessSetup{&apart, filled(b.second, imageName, b.imageBytes), ours.busy})
	}
	return setups, err
}

func (b *peerBench) busyBytes() int64 { return b.imageBytes / 4 }

// fairness runs a guest that writes 4 KiB at depth 1 beside each kind of busy guest.
func (b *peerBench) fairness(ctx context.Context) (rows []fairnessRow, err error) {
	guests := slices.DeleteFunc(busyGuests(), func(busy peerPattern) bool { return !b.pattern.MatchString("fairness: " + busy.name) })
	if len(guests) == 0 {
		return nil, nil
	}
	setups, err := b.fairnessSetups(ctx)
	if err != nil {
		return nil, fmt.Errorf("fairness: %w", err)
	}
	for _, busy := range guests {
		runs := make([][]fairnessRow, len(setups))
		for range b.rounds {
			for i, s := range setups {
				row := fairnessRow{Busy: busy.name, System: s.name}
				if err := b.besideBusy(ctx, s, busy.job, &row); err != nil {
					return nil, fmt.Errorf("%s: %w", busy.name, err)
				}
				runs[i] = append(runs[i], row)
				b.say("%-36s %-12s p99 %.1f ms and %.1f times that, the busy guest %.2f", busy.name, s.name, row.QuietP99Alone, row.p99Ratio(), row.busyRatio())
			}
		}
		for _, r := range runs {
			// A disturbed run of the quiet guest alone would flatter the ratio, so the best one counts.
			row, ofBusy := medianBy(r, func(r fairnessRow) float64 { return r.QuietP99Beside }), medianBy(r, fairnessRow.busyRatio)
			alone := slices.MinFunc(r, func(a, b fairnessRow) int { return cmp.Compare(a.QuietP99Alone, b.QuietP99Alone) })
			row.QuietP99Alone, row.QuietAlone = alone.QuietP99Alone, alone.QuietAlone
			row.BusyAlone, row.BusyBeside = ofBusy.BusyAlone, ofBusy.BusyBeside
			row.P99Beside = spreadBy(r, func(r fairnessRow) float64 { return r.QuietP99Beside })
			rows = append(rows, row)
		}
	}
	return rows, nil
}

// besideBusy runs the quiet guest, the busy guest, and then both.
func (b *peerBench) besideBusy(ctx context.Context, s fairnessSetup, load job, row *fairnessRow) error {
	quiet := guestRun{job{"randwrite", 4096, 1}, s.quiet, b.imageBytes, false}
	busy := guestRun{load, s.busy, b.busyBytes(), load.mode == "randtrim"}
	var done []jobResult
	for i, runs := range [][]guestRun{{quiet}, {busy}, {quiet, busy}} {
		if i > 0 && busy.once { // discards need data
			if err := b.pass(ctx, s.system, "write", busy.image, busy.imageBytes); err != nil {
				return err
			}
		}
		if err := b.settle(ctx, s.system, false); err != nil {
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
}
