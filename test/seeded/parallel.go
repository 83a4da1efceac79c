package main

import (
	"iter"
	"runtime"
	"sync"
)

// inParallel calls do for each input, on all processors. It yields the results in the order of the inputs.
func inParallel[In, Out any](inputs iter.Seq[In], do func(In) Out) iter.Seq[Out] {
	return func(yield func(Out) bool) {
		var running sync.WaitGroup
		defer running.Wait()
		next, stop := iter.Pull(inputs)
		defer stop()
		processors := make(chan struct{}, runtime.GOMAXPROCS(0))
		var pending []chan Out
		for start := processors; start != nil || len(pending) > 0; {
			var oldest chan Out
			if len(pending) > 0 {
				oldest = pending[0]
			}
			select {
			case start <- struct{}{}:
				input, ok := next()
				if !ok {
					start = nil
					continue
				}
				done := make(chan Out, 1)
				pending = append(pending, done)
				running.Go(func() {
					done <- do(input)
					<-processors
				})
			case result := <-oldest:
				if pending = pending[1:]; !yield(result) {
					return
				}
			}
		}
	}
}
