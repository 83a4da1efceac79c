package main

import (
	"strings"
	"testing"
)

// Goal: a trial of several rounds is judged by its median, and shows its range.
func TestPrintTrials_Rounds(t *testing.T) {
	var rounds []trial
	for _, share := range []float64{0.95, 0.5, 0.8, 0.99, 0.7} {
		rounds = append(rounds, trial{Name: "port", Value: share, Goal: 0.9})
	}
	var out strings.Builder
	printTrials(&out, []trial{medianTrial(rounds)})
	if want := "0.80 (0.50 to 0.99)  at least 0.9  MISSED"; !strings.Contains(out.String(), want) {
		t.Errorf("%q is missing in:%s", want, &out)
	}
}
