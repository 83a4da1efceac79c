package main

import (
	"slices"
	"time"
)

// A load writes loadBytes at a time, usually at loadDepth.
const loadBytes, loadDepth = 4096, 16

// loaded is what a load has done.
type loaded struct {
	writes int
	took   time.Duration
	rounds []time.Duration // from the first write's start to the flush's answer; sorted
	cpu    time.Duration   // of the server's processes, where somebody has looked
}

func (l loaded) perSecond() float64 { return float64(l.writes) / l.took.Seconds() }

// cpuMicros is the processor time of a write.
func (l loaded) cpuMicros() float64 { return l.cpu.Seconds() * 1e6 / float64(l.writes) }

// millis is a percentile of the rounds' times; p from 0 to 1.
func (l loaded) millis(p float64) float64 {
	return l.rounds[min(int(p*float64(len(l.rounds))), len(l.rounds)-1)].Seconds() * 1000
}

// and joins loads that ran at the same time.
func (l loaded) and(other loaded) loaded {
	sum := loaded{l.writes + other.writes, max(l.took, other.took), append(l.rounds, other.rounds...), l.cpu + other.cpu}
	slices.Sort(sum.rounds)
	return sum
}

// then joins a load with one that came after it.
func (l loaded) then(next loaded) loaded {
	sum := l.and(next)
	sum.took = l.took + next.took
	return sum
}
