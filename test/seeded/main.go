// Command seeded runs the simulations so that the same seed and commit give the same run, event for
// event. It builds their tests with a changed Go runtime (overlay.go), and gives each seed a process
// of its own. make sim calls it.
//
// The runs have no real parallelism, so they do not replace the unseeded ones or the race detector.
// The changed runtime makes crypto/rand predictable. It exists only in a temporary directory, and
// ends any program at its start that go test has not built.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"slices"
	"sync"
	"time"
)

// simulation is a test that runs the seeds which the variables SEEDS and FIRST name, one bubble each.
type simulation struct{ pkg, test string }

func simulations() []simulation {
	return []simulation{
		{"replica/sim", "TestMixed"},
		{"replica/sim", "TestSim"},
		{"replica/sim", "TestSim_Witness"},
		{"replica/sim", "TestSim_Guests"},
		{"replica/sim", "TestSim_Snapshots"},
		{"agent/internal/protect", "TestPoints_UnderFaults"},
		{"agent/internal/mirror", "TestMirror_UnderFaults"},
	}
}

// plan says which runs to make.
type plan struct {
	simulations  []simulation
	first, seeds int
	times        int // runs of each seed, which must all be the same
}

func main() {
	var p plan
	flag.IntVar(&p.first, "first", 1, "the first seed")
	flag.IntVar(&p.seeds, "seeds", 1, "the number of seeds")
	flag.IntVar(&p.times, "times", 1, "run each seed this often, and compare the traces")
	only := flag.String("sim", "", "only the simulations whose whole name matches this regular expression")
	logName := flag.String("log", os.DevNull, "the file for the traces of all runs")
	flag.Parse()
	if err := runPlan(p, *only, *logName); err != nil {
		fmt.Fprintln(os.Stderr, "seeded:", err)
		os.Exit(1)
	}
}

func runPlan(p plan, only, logName string) error {
	pattern, err := regexp.Compile("^(" + only + ")$")
	if err != nil {
		return fmt.Errorf("-sim: %w", err)
	}
	p.simulations = slices.DeleteFunc(simulations(), func(s simulation) bool { return only != "" && !pattern.MatchString(s.test) })
	if len(p.simulations) == 0 || p.seeds < 1 {
		return fmt.Errorf("nothing to run: give at least one seed, and one of the simulations %v", simulations())
	}
	dir, err := os.MkdirTemp("", "trinas-seeded-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	r, err := newRunner(".", dir, os.Stderr)
	if err != nil {
		return err
	}
	log, err := os.Create(logName)
	if err != nil {
		return err
	}
	return errors.Join(r.execute(p, os.Stdout, log), log.Close())
}

// execute makes the runs of a plan, one seed at a time on each processor. It reports to out, and
// writes all traces to log, in the same order each time.
func (r *runner) execute(p plan, out, log io.Writer) error {
	failed, built := 0, map[string]bool{}
	for _, s := range p.simulations {
		if !built[s.pkg] {
			if err := r.build(s.pkg); err != nil {
				return err
			}
			built[s.pkg] = true
		}
		began, passed := time.Now(), 0
		for o := range r.outcomes(s, p) {
			if _, err := log.Write(o.trace); err != nil || o.err != nil {
				return errors.Join(err, o.err)
			}
			if o.failure == "" {
				passed++
				continue
			}
			failed++
			fmt.Fprintf(out, "%sFAIL %s, seed %d: %s\nrepeat: make sim SIM=%[2]s FIRST=%[3]d SEEDS=1\n", o.trace, s.test, o.seed, o.failure)
		}
		fmt.Fprintf(out, "%s: %d of %d seeds pass, in %s\n", s.test, passed, p.seeds, time.Since(began).Round(time.Second))
	}
	if failed > 0 {
		return fmt.Errorf("%d seeds have failed", failed)
	}
	return nil
}

// outcome is the result of all runs of one seed.
type outcome struct {
	seed    int
	trace   []byte
	failure string
	err     error
}

// outcomes yields the outcome of each seed, in their order.
func (r *runner) outcomes(s simulation, p plan) func(yield func(outcome) bool) {
	return func(yield func(outcome) bool) {
		var running sync.WaitGroup
		defer running.Wait()
		processors := make(chan struct{}, runtime.NumCPU())
		var pending []chan outcome
		for seed, end := p.first, p.first+p.seeds; seed < end || len(pending) > 0; {
			var start chan<- struct{}
			var oldest chan outcome
			if seed < end {
				start = processors
			}
			if len(pending) > 0 {
				oldest = pending[0]
			}
			select {
			case start <- struct{}{}:
				o, done := outcome{seed: seed}, make(chan outcome, 1)
				pending, seed = append(pending, done), seed+1
				running.Go(func() {
					o.trace, o.failure, o.err = r.check(s, o.seed, p.times)
					<-processors
					done <- o
				})
			case o := <-oldest:
				if pending = pending[1:]; !yield(o) {
					return
				}
			}
		}
	}
}
