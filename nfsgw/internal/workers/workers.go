// Package workers runs a connection's requests on goroutines that it reuses. A new goroutine has to grow its stack,
// which costs about as much as a cached read.
//
// It must never let one request wait for another.
//
// Floor 0.
package workers

import (
	"sync"
	"time"
)

// lifetime is how long workers are reused. So an idle connection has none, and a burst leaves none behind.
const lifetime = time.Second

// Pool has about as many workers as requests have run at once. The caller bounds that. The zero value is ready to use.
type Pool struct {
	mu    sync.Mutex
	jobs  chan func() // idle workers receive from it; nil if there are no workers to reuse
	timer *time.Timer
}

// Go runs job on an idle worker, or on a new one. It never blocks.
func (p *Pool) Go(job func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.jobs == nil {
		p.jobs, p.timer = make(chan func()), time.AfterFunc(lifetime, p.Release)
	}
	select {
	case p.jobs <- job:
	default:
		go work(job, p.jobs)
	}
}

func work(first func(), jobs <-chan func()) {
	first()
	for job := range jobs {
		job()
	}
}

// Release ends each worker once it is idle. It does not wait, and the pool stays usable.
func (p *Pool) Release() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.jobs != nil {
		close(p.jobs)
		p.timer.Stop()
		p.jobs = nil
	}
}
