package mirror

import "cmp"

// framesInFlight is how many frames of a stream are read, or written, at once.
const framesInFlight = 4

// pipeline runs jobs concurrently, and passes their results to finish in the order of the jobs. After
// an error it passes no more. One goroutine uses it.
type pipeline[T any] struct {
	finish  func(T) error
	running []chan outcome[T]
	err     error
}

type outcome[T any] struct {
	value T
	err   error
}

// start returns the first error so far.
func (p *pipeline[T]) start(job func() (T, error)) error {
	done := make(chan outcome[T], 1)
	go func() {
		value, err := job()
		done <- outcome[T]{value, err}
	}()
	p.running = append(p.running, done)
	for len(p.running) == framesInFlight || len(p.running) > 0 && len(p.running[0]) > 0 {
		p.finishOldest()
	}
	return p.err
}

// wait finishes all jobs, and returns the first error.
func (p *pipeline[T]) wait() error {
	for len(p.running) > 0 {
		p.finishOldest()
	}
	return p.err
}

func (p *pipeline[T]) finishOldest() {
	o := <-p.running[0]
	if p.running, p.err = p.running[1:], cmp.Or(p.err, o.err); p.err == nil {
		p.err = p.finish(o.value)
	}
}
