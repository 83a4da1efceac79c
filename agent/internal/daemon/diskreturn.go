package daemon

import (
	"context"
	"errors"
	"fmt"
	"time"

	"trinas/replica"
)

// This file is how a diskless run gets its disk back. It opens the node for the next run in the
// background, and serves its guests until that has succeeded.

// awaitDisk ends this diskless run once the node has its data directory back. It ends with ctx, unless the disk
// hangs.
func (d *daemon) awaitDisk(ctx context.Context, node *replica.Node) {
	node.AwaitDataDisk(ctx, d.checkDisk, func() error {
		err := d.tryDisk(ctx, node)
		if errors.As(err, new(*replica.RemovedError)) {
			d.useDisk() // that run tells the admin
			return nil
		}
		return err
	})
}

// endWhenMoved ends a diskless run once its data directory has moved.
func (d *daemon) endWhenMoved(ctx context.Context) {
	tick := time.NewTicker(dataDirEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if err := d.checkNotMoved(); err != nil {
			d.endRun(err)
			return
		}
	}
}

// tryDisk opens the data directory for the next run, and passes that run to Run. It waits for a disk
// that hangs until ctx ends, or until another disk takes its place.
func (d *daemon) tryDisk(ctx context.Context, node *replica.Node) error {
	dir := d.host().Config.DataDir
	next := d.newRun(dir, nil)
	slowAt := time.Now().Add(time.Duration(next.config.Log.StuckAfter))
	giveUp := func() error {
		if time.Now().After(slowAt) {
			node.SetDisklessCause(fmt.Errorf("data directory %s is still being opened; if that does not end, its disk hangs: look at the kernel's messages", dir))
		}
		if next.lock.Covered(dir) {
			return errors.New("its disk was unmounted or replaced meanwhile: mount the disk; if that is a new one, run trinas node rebuild")
		}
		return ctx.Err()
	}
	err := next.lockDataDir()
	if err == nil {
		err = next.openOffline(giveUp)
	}
	if err == nil {
		err = giveUp()
	}
	if err == nil {
		select {
		case d.successor <- next:
			return nil
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	next.revoked.Store(true)
	go next.dropNode() // it may hang, so nothing waits for it
	return fmt.Errorf("open data directory %s: %w", dir, err)
}
