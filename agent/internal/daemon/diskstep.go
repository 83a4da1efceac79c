package daemon

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"trinas/agent/internal/timing"
	"trinas/replica"
)

// This file keeps a data disk that hangs from blocking the start of a run. A system call cannot be
// interrupted, so each step that uses the disk runs in a goroutine that can be left behind.

// onDisk returns the result of step. It calls giveUp every second meanwhile. If that returns an error,
// the run loses its access to the disk, and onDisk returns the error. discard, if not nil, then gets the
// result of step. The data directory stays locked until both have returned (dropNode).
func onDisk[T any](d *daemon, giveUp func() error, step func() T, discard func(T)) (result T, err error) {
	results, gaveUp := make(chan T), make(chan struct{})
	d.diskSteps.Go(func() {
		late := step()
		select {
		case results <- late:
		case <-gaveUp:
			if discard != nil {
				discard(late)
			}
		}
	})
	tick := time.NewTicker(beatEvery)
	defer tick.Stop()
	for err == nil {
		select {
		case result = <-results:
			return result, nil
		case <-tick.C:
			err = giveUp()
		}
	}
	d.revoked.Store(true)
	close(gaveUp)
	return result, err
}

// withoutProgress returns a giveUp for onDisk. It asks for a diskless run, if that is possible, once
// progress has stayed the same for as long as a read may take.
func (d *daemon) withoutProgress(progress func() uint64) func() error {
	timeout, dir := 2*time.Duration(d.config.Log.StuckAfter), d.config.DataDir // a read waits behind write-back
	var hang replica.HangCounter
	hang.Check(progress(), true)
	return func() error {
		if hang.Check(progress(), true) < timeout || !d.hasFallback {
			return nil
		}
		d.log.Error("log hangs", "event", "log-stuck", "path", dir)
		return &nextRun{diskFailure: fmt.Errorf("a read during the start has not ended within %s: the disk under the data directory hangs; "+
			"look at the kernel's messages, and at what shares the disk", timeout)}
	}
}

// unlessDiskHangs is onDisk for a step that reads only a small file. The error is a *nextRun.
func unlessDiskHangs[T any](d *daemon, step func() T, discard func(T)) (T, error) {
	return onDisk(d, d.withoutProgress(func() uint64 { return 0 }), step, discard)
}

// runUnlessDiskHangs is unlessDiskHangs for a step whose result is an error.
func (d *daemon) runUnlessDiskHangs(step func() error) error {
	failed, hung := unlessDiskHangs(d, step, nil)
	if hung != nil {
		return hung
	}
	return failed
}

// openWhileDiskAnswers is openOffline for a run that no diskless one precedes. Opening large volumes
// takes long, so only a disk that answers no read counts as hung.
func (d *daemon) openWhileDiskAnswers() error {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	var reads atomic.Uint64
	files := d.files
	go func() { // it may hang, so nothing waits for it
		for ctx.Err() == nil {
			_ = replica.ReadDataDir(files) // the opening reports errors
			reads.Add(1)
			_ = timing.Sleep(ctx, beatEvery) // it may end early
		}
	}()
	return d.openOffline(d.withoutProgress(reads.Load))
}

// openOffline opens the node in the locked data directory, as d.offline. giveUp is for onDisk.
func (d *daemon) openOffline(giveUp func() error) error {
	type opened struct {
		node *replica.Node
		err  error
	}
	result, err := onDisk(d, giveUp, func() (o opened) {
		o.node, o.err = replica.OpenOffline(d.replicaOptions(d.deriveLimits(d.knownAddress(), d.knownPeers()...)))
		return o
	}, func(o opened) {
		if o.node != nil {
			o.node.Close()
		}
	})
	if err != nil {
		return err
	}
	d.offline = result.node
	return result.err
}
