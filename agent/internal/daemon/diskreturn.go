package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"trinas/replica"
)

// This file is how a diskless run gets its disk back. It opens the node for the next run in the
// background, and serves its guests until that has succeeded.

// blockedLooks is how many looks in a row must find a group without a working majority. That outlasts an
// election, and the start of this run.
const blockedLooks = 3

// awaitDisk ends this diskless run once the data directory works again and holds this node. It ends with
// ctx, unless the disk hangs.
func (d *daemon) awaitDisk(ctx context.Context, node *replica.Node) {
	tick := time.NewTicker(dataDirEvery)
	defer tick.Stop()
	blocked := 0
	isNeeded := func() bool {
		need := node.DiskNeed(ctx)
		if blocked++; need == replica.DiskNotNeeded {
			blocked = 0
		}
		return need == replica.GuestsNeedDisk || blocked >= blockedLooks
	}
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
		if !d.returns.due(time.Now(), false) && !d.returns.due(time.Now(), isNeeded()) {
			continue
		}
		if m, err := d.checkDisk(); err != nil || ctx.Err() != nil || m.ClusterID != node.ClusterID() || m.ID != node.ID() {
			continue
		}
		switch err := d.tryDisk(ctx, node); {
		case err == nil || ctx.Err() != nil:
			return
		case errors.As(err, new(*replica.RemovedError)):
			d.useDisk() // that run tells the admin
			return
		default:
			node.SetDisklessCause(err)
			d.noteDiskFailure(err)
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
	go next.dropNode() // nobody can wait for it
	return fmt.Errorf("open data directory %s: %w", dir, err)
}

// The delays before a disk is used again. Each change of the run interrupts the guests briefly.
const (
	returnAgain  = time.Minute // after the second failure; it doubles with each further one
	returnLatest = time.Hour
	// A disk that is needed waits for only this fraction of the delay, and for at most returnNeeded. So a
	// disk that fails again each time still leaves time to the guests of other volumes.
	neededFraction = 120
	returnNeeded   = 10 * time.Second
)

// returnPace decides when a failed disk may be tried again. The first attempt is due at once, because
// the disks of all nodes get the same writes, and can stall together.
type returnPace struct {
	mu    sync.Mutex
	delay time.Duration
	last  time.Time // of the latest failure
}

// lost records a failure. One that comes long after the one before counts as the first.
func (p *returnPace) lost(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.last) > p.delay+returnLatest {
		p.delay = 0
	} else {
		p.delay = min(max(2*p.delay, returnAgain), returnLatest)
	}
	p.last = now
}

func (p *returnPace) hasFailed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.last.IsZero()
}

func (p *returnPace) due(now time.Time, needed bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if needed {
		return now.Sub(p.last) >= min(p.delay/neededFraction, returnNeeded)
	}
	return now.Sub(p.last) >= p.delay
}
