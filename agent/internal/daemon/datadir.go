package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"trinas/agent/datadir"
	"trinas/agent/internal/grant"
	"trinas/replica/disk"
)

// This file waits for the data directory, whose disk may be mounted after the agent has started (nofail), or
// never.

const (
	dataDirEvery = time.Second
	// dataDirWait is how long systemd waits too, so that guests start after their storage. A local disk is
	// mounted by then. A network disk is mounted only once the agent is ready.
	dataDirWait = 30 * time.Second
)

// takeDataDir waits for the data directory, and locks it.
func (d *daemon) takeDataDir(ctx context.Context) error {
	if err := d.awaitDataDir(ctx); err != nil || ctx.Err() != nil {
		return err
	}
	if err := d.runUnlessDiskHangs(d.lockDataDir); err != nil {
		return d.withoutDisk(err)
	}
	return nil
}

// awaitDataDir returns when the data directory is usable, or ctx ends. Meanwhile the journal, systemd and the
// control API report the cause of the wait. A member that can run diskless waits only for log.stuck_after.
func (d *daemon) awaitDataDir(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	check := func() error { return d.host().Look() }
	var giveUp <-chan time.Time
	if _, ok := d.savedMember(); ok {
		giveUp = time.After(time.Duration(d.config.Log.StuckAfter))
		check = func() error {
			if _, err := d.checkDisk(); !disk.IsNoSpace(err) { // a start can use the ballast
				return err
			}
			return nil
		}
	}
	results := make(chan error)
	go pollDataDir(ctx, check, results)
	ready := time.After(dataDirWait)
	var silent error = &datadir.Missing{Dir: d.config.DataDir, Cause: "it does not answer", Do: "see whether its disk, or what mounts it, hangs"}
	for why := silent; ; {
		select {
		case why = <-results:
			if why == nil {
				return nil
			}
		case <-time.After(2 * dataDirEvery):
			why = silent
		case <-giveUp:
			return d.withoutDisk(why)
		case <-ready:
			d.systemd.Ready()
			continue
		case <-ctx.Done():
			return nil
		}
		if err := d.lackDataDir(why); err != nil {
			return err
		}
	}
}

// pollDataDir sends the result of each check. It has its own goroutine, because a check may hang.
func pollDataDir(ctx context.Context, check func() error, results chan<- error) {
	tick := time.NewTicker(dataDirEvery)
	defer tick.Stop()
	for {
		select {
		case results <- check():
		case <-ctx.Done():
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// ownDataDir reports whether the data directory is the default one, which the agent may create.
func (d *daemon) ownDataDir() bool { return d.config.DataDir == d.defaultDir }

// lackDataDir reports why there is no data directory yet, once for each reason.
func (d *daemon) lackDataDir(why error) error {
	d.mu.Lock()
	told := d.lacks != nil && d.lacks.Error() == why.Error()
	d.lacks = why
	d.mu.Unlock()
	if told {
		return nil
	}
	state := "waiting: " + why.Error()
	d.setState(state)
	d.systemd.Status(state)
	d.log.Warn("the data directory cannot be used yet; waiting for it", "event", "data-dir-missing", "cause", why)
	d.startPulse()
	return d.serveControl()
}

// openNodeWhenItFits is openNode, which it repeats while the disk is too full for a start, until ctx ends.
func (d *daemon) openNodeWhenItFits(ctx context.Context) error {
	ready := time.After(dataDirWait)
	for {
		err := d.openNode()
		if !disk.IsNoSpace(err) || d.diskFailure != nil {
			return err
		}
		why := &datadir.Missing{Dir: d.config.DataDir, Cause: "its file system is full", Do: "free space there (on ZFS and btrfs also " +
			"delete the file system's snapshots); the agent then continues automatically"}
		if err := d.lackDataDir(why); err != nil {
			return err
		}
		select {
		case <-time.After(dataDirEvery):
		case <-ready:
			d.systemd.Ready()
		case <-ctx.Done():
			return nil
		}
	}
}

// haveDataDir clears what lackDataDir has reported.
func (d *daemon) haveDataDir() {
	d.mu.Lock()
	lacked := d.lacks != nil
	d.lacks = nil
	d.mu.Unlock()
	if lacked {
		d.log.Info("the data directory is available", "event", "data-dir-found", "path", d.config.DataDir)
	}
}

// followMount switches to a disk that was mounted over the data directory. A disk without a mount unit, as
// with ZFS, can be mounted at any time. It is for an agent that has found no node in the covered directory.
func (d *daemon) followMount() error {
	if !d.entering.TryLock() {
		return nil // a cluster is being created or joined
	}
	defer d.entering.Unlock()
	if d.currentNode() != nil || !d.lock.Covered(d.config.DataDir) {
		return nil
	}
	d.log.Info("the data directory is available", "event", "data-dir-found", "path", d.config.DataDir)
	if err := errors.Join(d.lock.Release(), d.takeNewDataDir()); err != nil {
		return err
	}
	return d.openNode()
}

// lockDataDir takes the data directory for this agent alone.
func (d *daemon) lockDataDir() error {
	if d.ownDataDir() {
		if err := os.MkdirAll(d.config.DataDir, 0o700); err != nil {
			return fmt.Errorf("make data directory: %w", err)
		}
	}
	var err error
	d.lock, err = datadir.Exclusive(d.config.DataDir)
	if errors.Is(err, datadir.ErrInUse) {
		return fmt.Errorf("%w: another agent, a trinas rescue or a trinas node move-data has it: stop that first", err)
	}
	if err != nil {
		return err
	}
	return grant.NoteRootUse(d.config.DataDir)
}

func (d *daemon) unlockDataDir() error {
	if d.lock == nil || d.hung {
		return nil // the lock is released with the last thread that could write
	}
	return d.lock.Release()
}
