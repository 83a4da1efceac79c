package daemon

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"trinas/agent/control"
	"trinas/agent/datadir"
	"trinas/agent/internal/setup"
	"trinas/replica"
	"trinas/replica/disk"
	"trinas/replica/text"
)

// This file lets the agent survive the loss of its data disk: it changes to a diskless run, and back.

// stateDisk returns the files of the state directory, or nil if there is none.
func (d *daemon) stateDisk() disk.FS {
	if d.config.StateDir == "" {
		return nil
	}
	return disk.OS(d.config.StateDir)
}

// savedMember returns the node that the state directory describes. ok is false if there is none.
func (d *daemon) savedMember() (m replica.Membership, ok bool) {
	if d.config.StateDir == "" {
		return m, false
	}
	m, err := replica.InspectStateDir(d.stateDisk())
	if err != nil && !errors.Is(err, replica.ErrNoIdentity) {
		d.log.Warn("this node cannot run without its data disk", "event", "state-dir-failed", "err", err)
	}
	return m, err == nil
}

// forgetMember empties the state directory of a node that was removed from its cluster.
func (d *daemon) forgetMember() error {
	if d.config.StateDir == "" {
		return nil
	}
	return replica.WipeStateDir(d.stateDisk())
}

// withoutDisk returns the error that ends a run whose data directory has failed. The next run is
// diskless if that is possible. Otherwise the process ends.
func (d *daemon) withoutDisk(cause error) error {
	if next, ok := errors.AsType[*nextRun](cause); ok {
		return next
	}
	if _, ok := d.savedMember(); !ok {
		return cause
	}
	return &nextRun{diskFailure: cause}
}

// ownDir returns the directory for the agent's own small files, and its files.
func (d *daemon) ownDir() (string, disk.FS) {
	if d.diskFailure != nil {
		return d.config.StateDir, d.stateDisk()
	}
	return d.config.DataDir, d.files
}

// openDiskless opens the node from the state directory.
func (d *daemon) openDiskless() error {
	node, err := replica.OpenDiskless(d.replicaOptions(d.deriveLimits("")), d.diskFailure)
	if err != nil {
		return fmt.Errorf("%w; the agent cannot run without its data directory either: %w", d.diskFailure, err)
	}
	d.setNode(node)
	return nil
}

// checkDisk returns why a member cannot use its data directory, and otherwise the node that it holds.
// It blocks while the disk hangs.
func (d *daemon) checkDisk() (replica.Membership, error) {
	h := d.host()
	dir := h.Config.DataDir
	if err := h.Look(); err != nil {
		return replica.Membership{}, err
	}
	m, err := replica.Inspect(disk.OS(dir))
	if errors.Is(err, replica.ErrNoIdentity) {
		return m, &datadir.Missing{Dir: dir, Cause: "it is empty", Do: "mount its disk; if that is a new one, run trinas node rebuild"}
	}
	if err != nil {
		return m, err
	}
	if replica.LacksLog(disk.OS(dir)) {
		return m, &datadir.Missing{Dir: dir, Cause: "its log is missing", Do: "mount the log device at " + filepath.Join(dir, replica.LogDir) +
			"; if that is a new one, run trinas node rebuild, which replaces this node's replicas with new copies"}
	}
	lock, err := datadir.Exclusive(dir)
	if err != nil {
		return m, err
	}
	defer lock.Release()
	return m, probeDataDir(dir)
}

// probeDataDir tests a locked data directory with a write, and explains a log that the sandbox hides.
func probeDataDir(dir string) error {
	err := replica.ProbeDataDir(disk.OS(dir))
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) {
		if link := datadir.CheckLogLink(dir, replica.LogDir); link != nil {
			return fmt.Errorf("data directory %s cannot be written: %w", dir, link)
		}
	}
	return err
}

// useDisk ends a diskless run, for one with the data directory.
func (d *daemon) useDisk() { d.endRun(&nextRun{}) }

func (d *daemon) endRun(err error) {
	select {
	case d.ending <- err:
	default: // it is ending already
	}
}

// rebuildWait is how long RebuildNode waits for a majority, and for the volumes' primaries.
const rebuildWait = 20 * time.Second

// RebuildNode gives a diskless node its empty data directory or log device, and changes to a run that
// fills it.
func (d *daemon) RebuildNode(ctx context.Context) (control.Setup, error) {
	return d.RebuildNodeAcceptingLoss(ctx, nil)
}

// RebuildNodeAcceptingLoss is RebuildNode, although the old disk may have the only current copy of the
// named volumes.
func (d *daemon) RebuildNodeAcceptingLoss(ctx context.Context, volumes []string) (control.Setup, error) {
	if !d.entering.TryLock() {
		return control.Setup{}, &control.Error{Text: "another rebuild or a join is in progress on this node",
			Hint: "wait for it; if it does not end, see whether the disk under the data directory hangs"}
	}
	defer d.entering.Unlock()
	node := d.currentNode()
	if node == nil {
		return control.Setup{}, d.whyNoNode()
	}
	if d.diskFailure == nil {
		return control.Setup{}, &control.Error{Text: "this node runs with its data disk", Hint: "to rebuild one failed replica, use trinas volume rebuild"}
	}
	if err := d.takeNewDataDir(); err != nil {
		return control.Setup{}, err
	}
	defer d.releaseDataDir()
	ctx, cancel := context.WithTimeout(ctx, rebuildWait)
	defer cancel()
	if err := d.checkNewDisk(node); err != nil {
		return control.Setup{}, err
	}
	if err := node.PrepareNewDiskAcceptingLoss(ctx, d.files, volumes); err != nil {
		return control.Setup{}, fmt.Errorf("rebuild node %s: %w", node.Name(), err)
	}
	return d.restartIn(node.Name(), setup.Plan{DataDir: d.config.DataDir, Address: node.Address(), Subnet: node.Subnet()}), nil
}

// takeNewDataDir locks a data directory that was not there at the start. The caller holds d.entering.
func (d *daemon) takeNewDataDir() error {
	if err := d.host().Look(); err != nil {
		return err
	}
	return d.lockDataDir()
}

// releaseDataDir undoes takeNewDataDir.
func (d *daemon) releaseDataDir() {
	if d.lock != nil {
		_ = d.lock.Release() // closing a directory loses nothing
		d.lock = nil
	}
}

// checkNewDisk returns why the data directory or its log device cannot be used.
func (d *daemon) checkNewDisk(node *replica.Node) error {
	if err := datadir.LookForLog(d.config.DataDir, replica.LogDir); err != nil {
		return err
	}
	if node.HasLostLog(d.files) {
		return probeDataDir(d.config.DataDir)
	}
	return nil
}

// restartIn ends a diskless run whose data directory has just got an identity, and describes it.
func (d *daemon) restartIn(name string, plan setup.Plan) control.Setup {
	report := d.report(name, plan)
	report.Restarting = true
	d.useDisk()
	return report
}

// enterAnew is enter in a diskless run. The node gets a new ID, which is fenced from the images of the
// old one. So none may be in use here.
func (d *daemon) enterAnew(ctx context.Context, name string, plan setup.Plan, makeIdentity func(replica.Options, string) error) (control.Setup, error) {
	s, err := d.currentServices()
	if err != nil {
		return control.Setup{}, err
	}
	for volume, path := range s.guarded.ActiveHere(ctx) {
		return control.Setup{}, &control.Error{
			Text: fmt.Sprintf("this node is still a member of its cluster, and the image %s of volume %s is active on it", text.Name(path), volume),
			Hint: "trinas node rebuild fills a new disk while the guests run; to join as a new node, first migrate the guests away",
		}
	}
	defer d.releaseDataDir()
	if plan.DataDir == d.config.DataDir {
		if err := d.takeNewDataDir(); err != nil {
			return control.Setup{}, err
		}
	}
	err = d.inDataDir(plan.DataDir, func() error {
		opt := d.replicaOptions(d.deriveLimits(plan.Address))
		opt.Advertise, opt.Subnet = plan.Address, plan.Subnet
		return makeIdentity(opt, name)
	})
	if err != nil {
		return control.Setup{}, err
	}
	return d.restartIn(name, plan), nil
}
