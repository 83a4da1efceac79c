package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/disk"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskerrors"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/statedir"
)

// This file decides when a node gives up its data disk, and when it takes that back. The caller changes between
// the node and a diskless one, because it owns the mounts, the locks and the sockets.

// HangCounter measures how long some work has made no progress. Call Check once a second.
type HangCounter = diskhealth.HangCounter

// DataDisk is what a process knows about its node's data disk. It outlasts the nodes that the process opens
// (Options.DataDisk). The zero value is ready.
type DataDisk struct {
	readErrors diskerrors.Counter
	covered    atomic.Pointer[pinnedDir] // the directory that a copy was mounted over, or nil

	mu    sync.Mutex
	retry diskhealth.Retry
	// patientUntil is set for a disk that was given up while it only tried to read a bad sector.
	patientUntil time.Duration
}

// HasFailed reports whether a node has run without this disk.
func (d *DataDisk) HasFailed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.retry.Failures() > 0
}

// failed records a failure. The first retry is due at once, because the disks of all nodes get the same writes,
// and can stall together.
func (d *DataDisk) failed(now time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.retry.Failed(now, 0)
}

// replaced forgets the old disk, except for the delay of retries.
func (d *DataDisk) replaced() {
	d.readErrors.Reset()
	d.covered.Store(nil)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.patientUntil = 0
}

// patientFor is how long after its last bad sector such a disk keeps the longer timeout.
const patientFor = time.Hour

// noteReadError is called for each unreadable sector. late says that the node had been abandoned by then. The
// next one would meet the same sector, and never repair it unless it waits for the error.
func (d *DataDisk) noteReadError(now time.Duration, late bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if late || now < d.patientUntil {
		d.patientUntil = now + patientFor
	}
}

// timeout returns how long the disk may take for a request that normally gets the given time.
func (d *DataDisk) timeout(now, normal time.Duration) time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now < d.patientUntil {
		return max(normal, diskhealth.RecoveryLimit)
	}
	return normal
}

// ProbeDataDir tests a data directory and its log's directory with a synced write. It blocks while a disk hangs.
func ProbeDataDir(fsys disk.FS) error {
	for _, dir := range []string{".", datadir.LogDir} {
		// The start reports a missing log.
		if err := diskhealth.ProbeOnce(fsys.Sub(dir), disk.BlockBytes); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("data directory %s cannot be written: %w", fsys.Path("."), err)
		}
	}
	return nil
}

// ReadDataDir reads one block of a data directory, past the page cache. It blocks while the disk hangs.
func ReadDataDir(fsys disk.FS) error {
	f, err := fsys.Open(datadir.IdentityFile, disk.ReadOnly)
	if err != nil {
		return err
	}
	defer f.Close()
	if _, err := f.ReadStored(disk.AlignedBytes(disk.BlockBytes), 0); !errors.Is(err, io.EOF) {
		return err
	}
	return nil
}

// WatchDataDisk returns why a data node has to give up its data disk. The caller then abandons it, and calls
// OpenDiskless. It returns nil when ctx ends or the node closes. A log that fails makes the node Done instead.
//
// Guests' requests cannot leave the data disk as they leave a named pool. So a hang ends the node after
// Options.PoolStuckAfter.
func (n *Node) WatchDataDisk(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(n.env.Context(), cancel)()
	w := &dataDiskWatch{Node: n}
	return n.pools.Watch(ctx, n.pools.Default(), diskhealth.Disk{Check: w.check, GiveUp: w.giveUp})
}

// dataDiskWatch is the state of WatchDataDisk.
type dataDiskWatch struct {
	*Node
	logHang HangCounter
	checks  int
}

// writeProbeEvery is the number of checks between two writes, while a replica is out of service.
const writeProbeEvery = 5

// check reads a block. That reveals a hung disk on which guests only read, or whose log is elsewhere. It also
// writes if the whole disk may have failed, because nothing writes to the log once all replicas have.
func (w *dataDiskWatch) check(bool) (probed bool, err error) {
	w.checkingDisk <- struct{}{}
	defer func() { <-w.checkingDisk }()
	if w.env.Context().Err() != nil {
		return false, nil
	}
	if err := w.checkPins(); err != nil {
		return false, err
	}
	err = ReadDataDir(w.opt.Disk)
	w.checks++
	isSuspect := disk.IsUnreadable(err) || w.checks%writeProbeEvery == 0 && len(w.failures()) > 0
	if !isSuspect {
		return true, nil
	}
	if err := ProbeDataDir(w.opt.Disk); diskhealth.IsFailure(err) && w.canRunDiskless() {
		return true, err
	}
	return true, nil
}

func (n *Node) canRunDiskless() bool {
	if n.opt.StateDisk == nil {
		return false
	}
	_, err := statedir.Read(n.opt.StateDisk)
	return err == nil
}

func (w *dataDiskWatch) giveUp(readWaited time.Duration) error {
	now, stuckAfter := w.opt.Clock(), w.opt.PoolStuckAfter
	// A read waits behind write-back, which the log does not if it has a disk of its own.
	forWrite, forRead := w.opt.DataDisk.timeout(now, stuckAfter), w.opt.DataDisk.timeout(now, 2*stuckAfter)
	switch {
	case w.logHang.Check(w.wal.Progress()) >= forWrite:
		return w.hangs("a write to the log", forWrite)
	case readWaited >= forRead:
		return w.hangs("a read", forRead)
	}
	return nil
}

func (w *dataDiskWatch) hangs(what string, within time.Duration) error {
	w.log.Error("log hangs", "event", "log-stuck", "path", w.opt.Disk.Path("."))
	return fmt.Errorf("%s has not ended within %s: the disk under the data directory hangs, "+
		"or this node is out of memory; look at the kernel's messages, and at what shares the disk", what, within)
}

// pinDir returns a directory of the data directory, which fails once its path leads elsewhere.
func (n *Node) pinDir(name string, dir disk.FS) (disk.FS, error) {
	pin, err := diskhealth.NewPin(dir)
	if err != nil {
		return nil, err
	}
	n.pins = append(n.pins, pinnedDir{name, pin})
	return pin.FS(), nil
}

type pinnedDir struct {
	name string // in the data directory
	*diskhealth.Pin
}

// checkPins returns an error if the path of the data directory or of the log has led elsewhere. If a copy has
// taken the place, that is recorded: the copy lacks the writes that were acknowledged after it was made.
func (n *Node) checkPins() error {
	for _, dir := range n.pins {
		lost, _ := errors.AsType[*diskhealth.LostError](dir.Check())
		if lost == nil || lost.Unwrap() != nil { // the probe judges errors of the disk
			continue
		}
		if lost.Covered && n.isInDataDir() {
			n.opt.DataDisk.covered.Store(&dir)
			return coveredByCopy(lost.Path)
		}
		return lost
	}
	return nil
}

func coveredByCopy(path string) error {
	return fmt.Errorf("a copy was mounted over %s, and lacks the newest writes: unmount it; to change to another disk, use trinas node move-data", path)
}

// isInDataDir reports whether the data directory's path leads to this node and a log.
func (n *Node) isInDataDir() bool {
	m, err := Inspect(n.dataDirPath)
	return err == nil && n.is(m) && !LacksLog(n.dataDirPath)
}

func (n *Node) is(m Membership) bool { return m.ClusterID == n.ClusterID() && m.ID == n.id }

// AwaitDataDisk returns once a diskless node has got its data disk back, or ctx ends. It blocks while that disk
// hangs. Whenever an attempt is due, it calls inspect, which returns the node in the data directory if that
// passes ProbeDataDir. If that is this node, it calls open, whose error counts as another failure of the disk.
func (n *Node) AwaitDataDisk(ctx context.Context, inspect func() (Membership, error), open func() error) {
	tick := time.NewTicker(diskhealth.CheckEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if n.isCovered() || !n.isRetryDue(ctx) {
			continue
		}
		if m, err := inspect(); err != nil || ctx.Err() != nil || !n.is(m) {
			continue
		}
		err := open()
		if err == nil || ctx.Err() != nil {
			return
		}
		n.noteDiskFailure(err)
	}
}

// isCovered reports whether a directory that a copy was mounted over has yet to come back.
func (n *Node) isCovered() bool {
	covered := n.opt.DataDisk.covered.Load()
	if covered == nil {
		return false
	}
	dir := n.dataDirPath.Sub(covered.name)
	if covered.Is(dir) {
		n.opt.DataDisk.covered.Store(nil)
		return false
	}
	if n.isInDataDir() {
		n.SetDisklessCause(coveredByCopy(dir.Path(".")))
	} else {
		n.SetDisklessCause(fmt.Errorf("%s does not hold this node: mount its disk; if that is a new one, run trinas node rebuild", dir.Path(".")))
	}
	return true
}

func (n *Node) isRetryDue(ctx context.Context) bool {
	d := n.opt.DataDisk
	d.mu.Lock()
	next := d.retry.Next()
	d.mu.Unlock()
	if n.opt.Clock() >= next {
		return true
	}
	need := n.DiskNeed(ctx)
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.retry.IsNeeded(n.opt.Clock(), diskhealth.Need(need))
}

// noteDiskFailure logs why the node is diskless, and delays the next attempt to use the disk.
func (n *Node) noteDiskFailure(cause error) {
	n.log.Error("this node runs without its data disk: it has no replica and no vote, and serves its guests from the other nodes",
		"event", "node-diskless", "path", n.dataDirPath.Path("."), "cause", cause)
	n.SetDisklessCause(cause)
	n.opt.DataDisk.failed(n.opt.Clock())
}
