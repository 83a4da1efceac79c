package main

import (
	"maps"
	"testing"
	"time"

	"github.com/google/pprof/profile"
)

// Goal: a sample counts for every stage on its stack, and a primary's two senders count as one.
func TestStageTimes(t *testing.T) {
	function := map[string]string{}
	for _, s := range stages {
		function[s.name] = s.function
	}
	sample := func(took time.Duration, functions ...string) *profile.Sample {
		s := &profile.Sample{Value: []int64{1, int64(took)}}
		for _, name := range functions {
			s.Location = append(s.Location, &profile.Location{Line: []profile.Line{{Function: &profile.Function{Name: name}}}})
		}
		return s
	}
	p := &profile.Profile{Sample: []*profile.Sample{
		sample(40, "syscall.Write", function["sender"]), sample(7, function["applier"], function["log writer"]),
		sample(3, function["applier"]), sample(100, "runtime.gcBgMarkWorker"),
	}}
	for isPrimary, sender := range map[bool]time.Duration{true: 20, false: 40} {
		want := map[string]time.Duration{"sender": sender, "applier": 10, "log writer": 7}
		if got := stageTimes(p, isPrimary); !maps.Equal(got, want) {
			t.Errorf("primary %t: %v, want %v", isPrimary, got, want)
		}
	}
}
