package main

import (
	"slices"
	"strings"

	"github.com/google/pprof/profile"

	"trinas/test/soak/trend"
)

// countGoroutines reads a goroutine profile, and counts the goroutines by the function that they run.
func countGoroutines(dump []byte) (map[string]float64, error) {
	p, err := profile.ParseData(dump)
	if err != nil {
		return nil, err
	}
	counts := map[string]float64{}
	for _, sample := range p.Sample {
		counts[outermostFunction(sample)] += float64(sample.Value[0])
	}
	return counts, nil
}

// outermostFunction skips the wrappers that start goroutines of every kind.
func outermostFunction(sample *profile.Sample) string {
	for _, location := range slices.Backward(sample.Location) {
		for _, line := range slices.Backward(location.Line) {
			if name := line.Function.Name; !strings.HasPrefix(name, "runtime.") && !strings.HasPrefix(name, "sync.") {
				return name
			}
		}
	}
	return "runtime"
}

func allGoroutines(r reading) trend.Sample {
	all := trend.Sample{Life: r.pid}
	for _, count := range r.goroutinesByFunction {
		all.Value += count
	}
	return all
}

// growingGoroutines returns the functions whose count of goroutines has risen in both steps of a result. A leak has such
// a function. A node that first takes over the mirror and then a guest has none, although its total rises twice.
func growingGoroutines(readings []reading, total trend.Result) (growing []string) {
	functions := map[string]bool{}
	for _, r := range readings {
		for name := range r.goroutinesByFunction {
			functions[name] = true
		}
	}
	for name := range functions {
		one := resource{sample: func(r reading) trend.Sample { return trend.Sample{Value: r.goroutinesByFunction[name]} }}
		results := trend.Judge(one.series(readings, total.From, total.To), 0)
		if slices.ContainsFunc(results, func(r trend.Result) bool { return r.Leaks }) {
			growing = append(growing, name)
		}
	}
	slices.Sort(growing)
	return growing
}
