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

// Goal: rows that take turns each get the median of their own rounds, and keep their order.
func TestMedianTrials(t *testing.T) {
	var all []trial
	for _, value := range []float64{3, 1, 2} {
		all = append(all, trial{Name: "start", Value: value}, trial{Name: "memory", Value: 10 * value})
	}
	got := medianTrials(all)
	if len(got) != 2 || got[0].Name != "start" || *got[0].Rounds != (spread{2, 1, 3}) || *got[1].Rounds != (spread{20, 10, 30}) {
		t.Errorf("medians are %+v", got)
	}
}
