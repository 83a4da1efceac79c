package main

import (
	"cmp"
	"fmt"
	"slices"
)

// spread is the median and the range of one figure over the rounds.
type spread struct {
	Median float64 `json:"median"`
	Least  float64 `json:"least"`
	Most   float64 `json:"most"`
}

func spreadOf(figures []float64) spread {
	return spread{middle(figures), slices.Min(figures), slices.Max(figures)}
}

func spreadBy[R any](runs []R, figure func(R) float64) spread {
	figures := make([]float64, len(runs))
	for i, r := range runs {
		figures[i] = figure(r)
	}
	return spreadOf(figures)
}

func (s spread) String() string {
	if s.Least == s.Most {
		return formatFigure(s.Median)
	}
	return fmt.Sprintf("%s (%s to %s)", formatFigure(s.Median), formatFigure(s.Least), formatFigure(s.Most))
}

func formatFigure(value float64) string {
	switch {
	case value < 10:
		return fmt.Sprintf("%.2f", value)
	case value < 100:
		return fmt.Sprintf("%.1f", value)
	}
	return fmt.Sprintf("%.0f", value)
}

func middle(all []float64) float64 { return medianBy(all, func(f float64) float64 { return f }) }

func medianBy[R any](runs []R, speed func(R) float64) R {
	sorted := slices.SortedFunc(slices.Values(runs), func(a, b R) int { return cmp.Compare(speed(a), speed(b)) })
	return sorted[(len(sorted)-1)/2]
}
