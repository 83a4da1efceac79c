package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"

	"trinas/replica/disk"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// A failed replica is reopened once its disk responds, in the same way as after a restart of the
// agent. It starts from its last checkpoint. The log keeps all entries since that checkpoint while
// the replica is out of service (compactLog), so replaying them rewrites any data that a failed
// sync may have lost. If the disk fails again, the retries back off exponentially.
const (
	retryReplicaFirst = time.Minute
	retryReplicaMost  = time.Hour
	retryFullMost     = 8 * time.Second // limit after a full disk, which can clear at any time
	retryLook         = time.Second     // how often a node checks for retries that are due
	healthyAfter      = time.Hour       // this long in service resets the backoff
	probeBytes        = 1 << 20
	probeFile         = "probe"
)

// outOfService describes a local replica that could not be opened or has failed.
type outOfService struct {
	err   error
	tries int           // consecutive failures
	since time.Duration // when it was last opened, by the node's clock
	next  time.Duration // time of the next retry
}

// setBroken records that a replica is out of service, and schedules the next retry.
func (n *Node) setBroken(id volume.ID, err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	now := n.opt.Clock()
	b := n.reopenBackoff[id]
	if b == nil || b.tries > 0 && n.broken[id] == nil && now-b.since > healthyAfter {
		b = &outOfService{}
		n.reopenBackoff[id] = b
	}
	b.err = err
	b.next = now + min(retryReplicaFirst<<min(b.tries, 10), retryReplicaMost)
	switch {
	case errors.Is(err, group.ErrLostEnd):
		// Retry at once. The other replicas have the missing entries, and the loss is on record
		// (dropFailed).
		b.next = now
	case errors.Is(err, group.ErrOtherHistory) && id != cluster.Group:
		b.next = math.MaxInt64 // never automatically: an admin must choose the valid history
	case disk.IsNoSpace(err):
		b.next = now + min(retryLook<<min(b.tries, 10), retryFullMost)
	}
	b.tries++
	n.broken[id] = b
}

// retryBroken reopens the failed replicas whose retry is due and whose disk responds. followCluster
// calls it.
func (n *Node) retryBroken() {
	if n.dismissed.Load() {
		return
	}
	now := n.opt.Clock()
	var due []volume.ID
	n.mu.RLock()
	for id, b := range n.broken {
		if now >= b.next && !n.heldForRebuild(id) {
			due = append(due, id)
		}
	}
	n.mu.RUnlock()
	for _, id := range due {
		n.reopen(id)
	}
}

// reopen makes one attempt to reopen a replica. n.broken shows the outcome.
func (n *Node) reopen(id volume.ID) {
	s := n.cluster.State()
	dir, name := cluster.Dir, "cluster"
	if id != cluster.Group {
		v := s.VolumeByID(id)
		if v == nil {
			return // deleted: openVolumes removes its remains
		}
		dir, name = VolumeDir(id), v.Name
	}
	err := n.probeDisk(dir)
	// Try twice, because the probe needs slightly more space than one release frees.
	for try := 0; try < 2 && disk.IsNoSpace(err); try++ {
		n.releaseBallast()
		err = n.probeDisk(dir)
	}
	if err != nil {
		n.log.Debug("the disk of a failed replica does not answer yet", "volume", name, "err", err)
		n.setBroken(id, n.brokenBy(id, err))
		return
	}
	// Wait for the log writes that the replica queued before it failed, which may include a vote.
	// They must complete before the reopened replica reads the log.
	quiet := make(chan error, 1)
	n.wal.Append(wal.Append{Group: n.wal.Group(uint64(id)), Sync: true, Done: func(err error) { quiet <- err }})
	if err := <-quiet; err != nil {
		return // the node is stopping
	}
	n.mu.Lock()
	if n.heldForRebuild(id) { // a rebuild has begun since the probe
		n.mu.Unlock()
		return
	}
	n.reopenBackoff[id].since = n.opt.Clock()
	delete(n.broken, id)
	n.mu.Unlock()
	if id == cluster.Group {
		n.reopenCluster()
	} else {
		n.openVolumes()
	}
	if g := n.group(uint64(id)); g != nil && g.Failure() == nil {
		n.log.Info("replica is back in service", "event", "replica-back", "volume", name)
	}
}

// reopenCluster reopens this node's member of the cluster group with its existing state.
func (n *Node) reopenCluster() {
	g, err := n.openReplica(cluster.Group, "cluster", n.cluster.Machine)
	if err != nil {
		n.setBroken(cluster.Group, err)
		return
	}
	n.setGroup(g)
}

// brokenBy returns the original error of a failed replica, which is more informative than the error
// of a probe. It returns err if there is none.
func (n *Node) brokenBy(id volume.ID, err error) error {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if b := n.broken[id]; b != nil {
		return b.err
	}
	return err
}

// probeDisk writes, syncs and reads back 1 MiB in a replica's directory.
func (n *Node) probeDisk(dir string) (err error) {
	fsys := n.opt.Disk.Sub(dir)
	if err := fsys.MkdirAll("."); err != nil {
		return err
	}
	file, err := fsys.Open(probeFile, disk.Create)
	if err != nil {
		return err
	}
	b := disk.AlignedBytes(probeBytes)
	for i := range b {
		b[i] = byte(i)
	}
	_, err = file.WriteAt(b, 0)
	if err == nil {
		err = file.Sync()
	}
	if err == nil {
		_, err = file.ReadStored(b, 0)
	}
	return errors.Join(err, file.Close(), fsys.Remove(probeFile))
}

// RetryReplica immediately tries to reopen this node's replica of a volume, which must be out of
// service. If the replica stays out of service, it returns the reason.
func (n *Node) RetryReplica(ctx context.Context, name string) error {
	v, err := n.cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	n.mu.Lock()
	b, anew := n.broken[v.ID], n.heldForRebuild(v.ID)
	if b != nil {
		b.next = 0
	}
	n.mu.Unlock()
	switch {
	case anew:
		return fmt.Errorf("the replica of volume %q on node %s is being rebuilt from the others (see trinas status)", name, n.identity.Name)
	case b == nil:
		return fmt.Errorf("the replica of volume %q on node %s is not out of service (see trinas status)", name, n.identity.Name)
	}
	for try := 0; ; try++ {
		n.mu.RLock()
		_, out := n.broken[v.ID]
		tried, reason := b.next != 0, b.err
		n.mu.RUnlock()
		switch {
		case !out && n.group(uint64(v.ID)) != nil:
			return nil
		case out && tried:
			return fmt.Errorf("the replica of volume %q stays out of service: %w", name, reason)
		}
		if err := n.env.Pause(ctx, try); err != nil {
			return err
		}
	}
}
