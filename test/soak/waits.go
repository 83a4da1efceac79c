package main

import (
	"errors"
	"fmt"
	"time"

	"trinas/test/lab/vm"
)

// deviceID returns QEMU's ID of the disk with a serial number.
func deviceID(serial string) string { return serial + "-disk" }

// waitMeter reads QEMU's histograms of the reads, writes and flushes to a guest's disks in the volumes. They have
// every request, which a probe in a slow guest would not.
type waitMeter struct {
	machine *vm.Machine
	counts  []uint64 // of all disks, by bin, at the previous reading
}

// binEnd is the upper bound of a bin. The first 600 have 0.1 s each, and the others 10 s.
func binEnd(bin int) time.Duration {
	if bin < 600 {
		return time.Duration(bin+1) * 100 * time.Millisecond
	}
	return time.Minute + time.Duration(bin-599)*10*time.Second
}

func startWaitMeter(m *vm.Machine, disks []guestDisk) (w *waitMeter, err error) {
	var boundaries []time.Duration
	for bin := 0; binEnd(bin) <= guestLimit; bin++ {
		boundaries = append(boundaries, binEnd(bin))
	}
	for _, d := range disks {
		err = errors.Join(err, m.Do("block-latency-histogram-set", map[string]any{"id": deviceID(d.serial), "boundaries": boundaries}, nil))
	}
	return &waitMeter{machine: m, counts: make([]uint64, len(boundaries)+1)}, err
}

// longest returns the longest request that has ended since the previous call, rounded up.
func (w *waitMeter) longest() (longest time.Duration, err error) {
	type histogram struct{ Bins []uint64 }
	var devices []struct {
		Stats struct {
			Read  histogram `json:"rd_latency_histogram"`
			Write histogram `json:"wr_latency_histogram"`
			Flush histogram `json:"flush_latency_histogram"`
		}
	}
	if err := w.machine.Do("query-blockstats", nil, &devices); err != nil {
		return 0, err
	}
	counts, found := make([]uint64, len(w.counts)), false
	for _, d := range devices {
		for bin, writes := range d.Stats.Write.Bins { // a disk outside the volumes has none
			counts[bin], found = counts[bin]+d.Stats.Read.Bins[bin]+writes+d.Stats.Flush.Bins[bin], true
		}
	}
	if !found {
		return 0, fmt.Errorf("%s has no latency histogram", w.machine.Name)
	}
	for bin, before := range w.counts {
		if counts[bin] > before {
			longest = binEnd(bin)
		}
	}
	w.counts = counts
	return longest, nil
}

// noteWait adds a guest's requests to longestWait. It must precede the end of the guest's QEMU.
func (s *soak) noteWait(g *guest) error {
	wait, err := g.waits.longest()
	s.longestWait = max(s.longestWait, wait)
	return err
}

// takeLongestWait raises into to the guests' longest I/O wait since the previous call.
func (s *soak) takeLongestWait(into *time.Duration) (err error) {
	for _, g := range s.guests {
		err = errors.Join(err, s.noteWait(g))
	}
	*into, s.longestWait = max(*into, s.longestWait), 0
	return err
}

// takeCalmWait counts the waits since the previous reading as outside of faults. It prints a new maximum, so
// that the agents' logs can be searched at that time.
func (s *soak) takeCalmWait() error {
	before := s.calmWait
	err := s.takeLongestWait(&s.calmWait)
	if s.calmWait > before {
		s.say("    the longest I/O wait outside of faults is now %.1f s", s.calmWait.Seconds())
	}
	return err
}
