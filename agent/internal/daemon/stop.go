package daemon

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"trinas/agent/control"
)

// This file ends a run.

// Close hands primaries over, finishes the requests in flight and stops every part, within stopTimeout. If
// the log hangs, it abandons them instead. It may be called twice.
func (d *daemon) Close() error {
	if d.hung {
		d.abandon()
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	d.setState(control.Stopping)
	d.systemd.Stopping(control.Stopping)
	// Hand the primaries over first, while this node still serves its clients through the other nodes. The
	// control API stops after the gateway, because it reports the progress of the stop.
	d.warnOfBlockers(ctx)
	d.handOver(ctx)
	d.endBackground(ctx)
	d.stopMonitor(ctx)
	d.leaveDrills()
	d.stopPage(ctx)
	return errors.Join(
		d.stopGuests(ctx),
		d.controlSocket.close(),
		d.stopControl(ctx),
		d.stopNode(ctx),
		d.closeListeners(),
		d.metrics.stop(),
		d.profiles.stop(),
		d.unlockDataDir(),
		d.stopPulse(),
	)
}

// abandon leaves all work to the other nodes, within twice abandonTimeout. They take over, clients and nodes
// lose their connections, and the process should then end. It waits for nothing that uses the disk. The data
// directory stays locked until the process is gone, which the kernel may delay until the disk answers.
func (d *daemon) abandon() {
	d.setState(control.Stopping)
	d.systemd.Stopping("the log hangs: the other nodes continue")
	waitAtMost(abandonTimeout, d.handOver)
	over, cancel := context.WithCancel(context.Background())
	cancel() // the requests in flight cannot finish
	waitAtMost(abandonTimeout, func(context.Context) { _ = d.stopGuests(over) }, func(context.Context) { d.currentNode().Abandon() })
}

// makeWay ends this run for the next one, in twice abandonTimeout at most. It frees the ports and
// the sockets that are not the process's, and drops the requests in flight, which guests send again. What
// waits for the disk ends in the background, and holds the lock on the data directory until then.
func (d *daemon) makeWay() {
	d.setState(control.Stopping)
	_ = d.stopPulse()
	waitAtMost(abandonTimeout, d.handOver)
	d.revoked.Store(true)
	over, cancel := context.WithCancel(context.Background())
	cancel()
	waitAtMost(abandonTimeout,
		func(ctx context.Context) { _ = d.stopControl(ctx) }, // the request that has ended the run gets its answer
		func(context.Context) { _ = d.stopGuests(over) },
		func(context.Context) { d.stopPage(over) },
		func(context.Context) { d.stopMonitor(over) },
		func(context.Context) { d.leaveDrills() },
		func(context.Context) { _ = errors.Join(d.closeListeners(), d.metrics.stop(), d.profiles.stop()) },
		func(context.Context) {
			d.stopBackground()
			d.background.Wait()
		},
		func(context.Context) { d.dropNode() })
}

// isOverdue reports whether a server's shutdown has waited in vain for its requests. abandon and makeWay
// do not wait, so their shutdowns fail with context.Canceled even if no request is in flight.
func isOverdue(shutdown error) bool { return errors.Is(shutdown, context.DeadlineExceeded) }

// dropNode abandons the node, and then closes it and releases the data directory. That blocks while the
// disk hangs.
func (d *daemon) dropNode() {
	node := cmp.Or(d.currentNode(), d.offline)
	if node != nil {
		node.Abandon()
	}
	d.diskSteps.Wait()
	if node != nil {
		node.Close()
	}
	d.entering.Lock()
	defer d.entering.Unlock()
	d.releaseDataDir()
}

// waitAtMost calls the steps concurrently. It returns when all have returned, or after limit, which also
// ends their context.
func waitAtMost(limit time.Duration, steps ...func(context.Context)) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	var running sync.WaitGroup
	for _, step := range steps {
		running.Go(func() { step(ctx) })
	}
	go func() {
		running.Wait()
		cancel()
	}()
	<-ctx.Done()
}

// endBackground stops the background goroutines. It does not wait for one that hangs in the cluster file
// system.
func (d *daemon) endBackground(ctx context.Context) {
	if d.stopBackground == nil {
		return
	}
	d.stopBackground()
	ctx, cancel := context.WithTimeout(ctx, besidesTimeout)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		d.background.Wait()
		close(ended)
	}()
	select {
	case <-ended:
	case <-ctx.Done():
		d.log.Warn("a join is in progress, or Proxmox's cluster file system does not answer; continuing", "event", "pve-hangs", "dir", d.config.PVE.Dir)
	}
}

// A stop may take stopTimeout; systemd would kill the agent much later.
const (
	stopTimeout     = 10 * time.Second
	handOverTimeout = 3 * time.Second
	requestTimeout  = 5 * time.Second
	besidesTimeout  = time.Second
	abandonTimeout  = time.Second // when the log hangs
)
