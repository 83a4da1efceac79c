package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/group"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/pool"
	"trinas/replica/volume"
)

// A failed replica is reopened once its disk responds, in the same way as after a restart of the
// agent. It starts from its last checkpoint. The log keeps all entries since that checkpoint while
// the replica is out of service (package checkpoints), so replaying them rewrites any data that a failed
// sync may have lost. If the disk fails again, the retries back off exponentially, unless
// the volume cannot be served without the replica.
const (
	retryFullMost = 8 * time.Second // limit after a full disk, which can clear at any time
	probeBytes    = 1 << 20         // a replica needs some free space
)

// outOfService describes a local replica that could not be opened or has failed.
type outOfService struct {
	err   error
	retry diskhealth.Retry
	next  time.Duration // time of the next retry, unless the volume needs the replica earlier
}

// setFailed records that a replica is out of service, and schedules the next retry.
func (sv *Supervisor) setFailed(id volume.ID, err error) {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	now, first := sv.Clock(), diskhealth.ShortDelay
	if pool.IsUnavailable(err) {
		first = 0 // as soon as the pool is back, unless it keeps failing under the replica
	}
	b := cmp.Or(sv.reopenBackoff[id], &outOfService{})
	b.retry.Failed(now, first)
	b.err, b.next = err, b.retry.Next()
	switch {
	case errors.Is(err, group.ErrLostEnd):
		// Retry at once. The other replicas have the missing entries, and the loss is on record
		// (dropFailed).
		b.next = now
	case errors.Is(err, group.ErrOtherHistory) && id != cluster.Group:
		b.next = math.MaxInt64 // never automatically: an admin must choose the valid history
	case disk.IsNoSpace(err):
		b.next = now + min(diskhealth.CheckEvery<<min(b.retry.Failures()-1, 10), retryFullMost)
	}
	sv.reopenBackoff[id], sv.failed[id] = b, b
}

// retryFailed reopens the failed replicas whose retry is due and whose disk responds. Run
// calls it every diskhealth.CheckEvery.
func (sv *Supervisor) retryFailed() {
	if sv.Evicted() || len(sv.Failures()) == 0 {
		return
	}
	now, blocked := sv.Clock(), sv.BlockedVolumes()
	var due []volume.ID
	sv.mu.Lock()
	for id, b := range sv.failed {
		need := diskhealth.NotNeeded
		// A working disk does not help against another history or damaged files.
		if slices.Contains(blocked, id) && !errors.Is(b.err, group.ErrOtherHistory) && !errors.Is(b.err, volume.ErrDamaged) {
			need = diskhealth.MajorityNeeds
		}
		if !sv.isBeingRebuilt(id) && (now >= b.next || b.retry.IsNeeded(now, need)) {
			due = append(due, id)
		}
	}
	sv.mu.Unlock()
	for _, id := range due {
		sv.reopen(id)
	}
}

// reopen makes one attempt to reopen a replica. failed shows the outcome.
func (sv *Supervisor) reopen(id volume.ID) {
	s := sv.Cluster.State()
	p, dir, name := sv.Pools.Default(), sv.Disk.Sub(cluster.Dir), "cluster"
	if id != cluster.Group {
		v := s.VolumeByID(id)
		if v == nil {
			return // deleted: openVolumes removes its remains
		}
		found, root, err := sv.locate(v)
		if err != nil {
			sv.keepFailed(id, err)
			return
		}
		p, dir, name = found, root.Sub(datadir.VolumeDir(id)), v.Name
	}
	err := probeDisk(dir)
	// Try twice, because the probe needs slightly more space than one release frees.
	for try := 0; try < 2 && disk.IsNoSpace(err); try++ {
		sv.ReleaseBallast(p)
		err = probeDisk(dir)
	}
	if err != nil {
		sv.Log.Debug("the disk of a failed replica does not answer yet", "volume", name, "err", err)
		sv.setFailed(id, cmp.Or(sv.FailureOf(id), err)) // the original error says more than the probe's
		return
	}
	if err := sv.awaitLogWrites(uint64(id)); err != nil {
		return // the node is stopping
	}
	sv.mu.Lock()
	if sv.isBeingRebuilt(id) { // a rebuild has begun since the probe
		sv.mu.Unlock()
		return
	}
	delete(sv.failed, id)
	sv.mu.Unlock()
	if id == cluster.Group {
		sv.reopenCluster()
	} else {
		sv.openVolumes()
	}
	if g := sv.Replicas.Get(uint64(id)); g != nil && g.Failure() == nil {
		sv.Log.Info("replica is back in service", "event", "replica-back", "volume", name)
	}
}

// keepFailed records why a replica could not be located. Waiting for a pool costs no disk access, so it
// does not count as a failed attempt.
func (sv *Supervisor) keepFailed(id volume.ID, err error) {
	if !pool.IsUnavailable(err) {
		sv.setFailed(id, err)
		return
	}
	sv.mu.Lock()
	defer sv.mu.Unlock()
	if b := sv.failed[id]; b != nil {
		b.err, b.next = err, sv.Clock()
	}
}

// reopenCluster reopens this node's member of the cluster group with its existing state.
func (sv *Supervisor) reopenCluster() {
	if err := sv.openCluster(); err != nil {
		sv.setFailed(cluster.Group, err)
	}
}

// probeDisk tests the disk in a replica's directory.
func probeDisk(fsys disk.FS) error {
	if err := fsys.MkdirAll("."); err != nil {
		return err
	}
	return diskhealth.ProbeOnce(fsys, probeBytes)
}

// Retry immediately tries to reopen this node's replica of a volume, which must be out of service.
// See replica.Node.RetryReplica.
func (sv *Supervisor) Retry(ctx context.Context, name string) error {
	if sv.Diskless {
		return errors.New("this node runs without its data disk, and retries that automatically: see trinas health")
	}
	v, err := sv.Cluster.FindVolume(ctx, name)
	if err != nil {
		return err
	}
	sv.mu.Lock()
	b, rebuilding := sv.failed[v.ID], sv.isBeingRebuilt(v.ID)
	if b != nil {
		b.next = 0
	}
	sv.mu.Unlock()
	switch {
	case rebuilding:
		return fmt.Errorf("the replica of volume %q on node %s is being rebuilt from the others (see trinas status)", name, sv.Name)
	case b == nil:
		return fmt.Errorf("the replica of volume %q on node %s is not out of service (see trinas status)", name, sv.Name)
	}
	for try := 0; ; try++ {
		sv.mu.RLock()
		_, out := sv.failed[v.ID]
		tried, reason := b.next != 0, b.err
		sv.mu.RUnlock()
		switch {
		case !out && sv.Replicas.Get(uint64(v.ID)) != nil:
			return nil
		case out && tried:
			return fmt.Errorf("the replica of volume %q stays out of service: %w", name, reason)
		}
		if err := sv.Pause(ctx, try); err != nil {
			return err
		}
	}
}
