// Package local opens, retries, rebuilds and removes the replicas of this node.
//
// A replica that may have forgotten its vote or its log must never be opened as if it had not.
// Floor 3.
package local

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/group"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/diskhealth"
	"trinas/replica/internal/env"
	"trinas/replica/internal/pool"
	"trinas/replica/internal/readback"
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Config holds what a Supervisor needs from the node.
type Config struct {
	*env.Env
	Cluster  *catalog.Catalog
	Replicas *Table
	Pools    *pool.Set
	WAL      *wal.Log // nil on a witness and on a diskless node, which have no replicas
	LogBytes int64    // the limit of the log

	// OpenGroup opens the Raft member of r. If that member fails, the node calls ReportFailure.
	OpenGroup func(r *Replica, id uint64, name string, sm group.StateMachine) (*group.Group, error)
	// VolumeOptions returns the options with which a volume is opened in a pool.
	VolumeOptions func(volume.ID, *pool.Pool) volume.Options
	// FollowPeers updates the connections. It runs before the replicas follow a new cluster state.
	FollowPeers func()
	// ReleaseBallast frees a little space on a full disk.
	ReleaseBallast func(*pool.Pool)
	// HasLostState reports whether this node's member of a group is known to have lost state.
	HasLostState func(group uint64) bool
	// LogTailLost records that a group's log has lost acknowledged entries, before it is reopened.
	LogTailLost func(group uint64)
	// CheckRebuild returns an error if a rebuild would lose the last good copy, or is impossible.
	CheckRebuild func(ctx context.Context, v *cluster.Volume, failed, discard bool) error
	// IsConnected reports whether another node is reachable.
	IsConnected func(node uint64) bool
	// Evicted reports whether this node is no longer a member. No replica is opened then.
	Evicted func() bool
	// Recovering reports whether a forced recovery is in progress. No replica is removed then.
	Recovering func() bool
	// BlockedVolumes returns the volumes that are not served, as far as this node knows.
	BlockedVolumes func() []volume.ID
	// CheckPoolMove returns why a replica cannot be copied to another pool now, where it needs that many
	// more bytes. CheckStop returns why its volume cannot do without it for a moment.
	CheckPoolMove func(g *Replica, to *pool.Pool, needBytes uint64) error
	CheckStop     func(context.Context, *Replica) error
	// AllKnowXXH3 reports whether all data nodes of a volume are known to support that kind of checksum.
	AllKnowXXH3 func(volume.ID) bool
	// Downgrading reports whether this node is being prepared for a release that does not.
	Downgrading func() bool
	// Pace returns the pace for reading a replica in a pool.
	Pace func(pool string) readback.Pace
}

// Supervisor keeps this node's replicas in line with the cluster state. After Open, only the goroutine
// of Run opens and closes replicas.
type Supervisor struct {
	Config
	round          checkpointRound
	postponed      bool          // openVolumes has left a replica for later; only Run uses it
	keepsInherited atomic.Bool   // a sweep has left an inherited replica
	changed        chan struct{} // wakes Run (capacity 1)
	failures       chan *Replica
	exclusive      chan func()   // work for Run
	parkAfter      time.Duration // no log entries are parked before, by the node's clock; only Run uses it

	mu sync.RWMutex
	// failed holds the groups whose local replica has failed or could not be opened.
	failed map[volume.ID]*outOfService
	// reopenBackoff is like failed, but also keeps the replicas that have since been reopened.
	reopenBackoff map[volume.ID]*outOfService
	rebuilds      map[volume.ID]*rebuild
	// poolOf names the pool in which each replica was last opened, or for which it waits.
	poolOf map[volume.ID]string
	moves  map[volume.ID]*poolMove // the replicas that belong into another pool
}

// New returns a supervisor that has opened nothing yet.
func New(c Config) *Supervisor {
	return &Supervisor{Config: c, changed: make(chan struct{}, 1), failures: make(chan *Replica, cluster.MaxVolumes), exclusive: make(chan func()),
		failed: map[volume.ID]*outOfService{}, reopenBackoff: map[volume.ID]*outOfService{}, rebuilds: map[volume.ID]*rebuild{},
		poolOf: map[volume.ID]string{}, moves: map[volume.ID]*poolMove{}}
}

// Open opens the cluster group and the volumes. A volume that cannot be opened is no error: it is out
// of service, and is retried.
func (sv *Supervisor) Open() error {
	if err := sv.openCluster(); err != nil {
		return err
	}
	if err := sv.loadRebuilds(); err != nil {
		return err
	}
	sv.openVolumes()
	return nil
}

func (sv *Supervisor) openCluster() error {
	dir, _ := sv.Pools.Default().Dir() // it is always available
	return sv.openGroup(cluster.Group, "cluster", sv.Cluster, sv.Pools.Default(), dir)
}

// openGroup opens the member of a group whose files are below dir, the directory of pool p.
func (sv *Supervisor) openGroup(id uint64, name string, sm group.StateMachine, p *pool.Pool, dir *pool.Dir) (err error) {
	r := &Replica{Pool: p}
	if r.Group, err = sv.OpenGroup(r, id, name, sm); err != nil {
		return err
	}
	r.Verify.Group, r.Verify.Pool = r.Group, p.Name
	sv.Replicas.add(r)
	r.stopWatching = dir.OnFailure(r.Fail)
	return nil
}

// Close closes all replicas. Run must have returned.
func (sv *Supervisor) Close() {
	open := sv.Replicas.List()
	sv.Replicas.change(func() { clear(sv.Replicas.groups) })
	for _, g := range open {
		sv.closeReplica(g)
	}
}

// withdraw takes a replica out of the table, and closes it. The cluster group stays in the table,
// because other code expects it to exist. Once closed, it answers no requests.
func (sv *Supervisor) withdraw(g *Replica) {
	if g.ID != cluster.Group {
		sv.Replicas.remove(g.ID)
	}
	sv.closeReplica(g)
}

func (sv *Supervisor) closeReplica(g *Replica) {
	g.stopWatching()
	if err := g.Close(); err != nil {
		sv.Log.Error("close a replica", "event", "replica-not-closed", "volume", g.Name, "err", err)
	}
}

// Run follows the cluster state, and retries failed replicas, until the node closes.
func (sv *Supervisor) Run() {
	retry := time.NewTicker(diskhealth.CheckEvery)
	defer retry.Stop()
	for {
		select {
		case <-retry.C:
			sv.retryFailed()
			sv.parkLogs()
			sv.leaveRebuilds()
			if sv.postponed {
				sv.postponed = false
				sv.openVolumes()
			}
		case <-sv.changed:
			sv.sweepInherited()
			sv.FollowPeers()
			sv.leaveRebuilds()
			sv.openVolumes()
		case g := <-sv.failures:
			sv.dropFailed(g)
		case do := <-sv.exclusive:
			do()
		case <-sv.Closing():
			return
		}
	}
}

// Wake tells Run that the cluster state or an address has changed. It never blocks.
func (sv *Supervisor) Wake() { env.Signal(sv.changed) }

// ReportFailure takes a replica out of service. It never blocks.
func (sv *Supervisor) ReportFailure(g *Replica) {
	select {
	case sv.failures <- g:
	default: // the channel holds all groups, and each fails only once
	}
}

// Exclusive calls do on the goroutine of Run, so that no replica is opened or closed meanwhile.
func (sv *Supervisor) Exclusive(ctx context.Context, do func() error) error {
	done := make(chan error, 1)
	select {
	case sv.exclusive <- func() { done <- do() }:
		return <-done
	case <-sv.Closing():
		return group.ErrClosed
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Reopen closes groups and opens them again, whether they have failed or not. Call it within Exclusive.
func (sv *Supervisor) Reopen(groups []uint64) error {
	for _, id := range groups {
		if g := sv.Replicas.Get(id); g != nil {
			sv.withdraw(g)
		}
		sv.mu.Lock()
		delete(sv.failed, volume.ID(id))
		sv.mu.Unlock()
		if err := sv.awaitLogWrites(id); err != nil {
			return err
		}
		if id == cluster.Group {
			sv.reopenCluster()
		}
	}
	sv.openVolumes()
	return nil
}

// awaitLogWrites waits for the log writes that a closed replica has queued, which may include a vote.
// They must complete before the reopened replica reads the log.
func (sv *Supervisor) awaitLogWrites(id uint64) error {
	done := make(chan error, 1)
	sv.WAL.Append(wal.Append{Group: sv.WAL.Group(id), Sync: true, Done: func(err error) { done <- err }})
	return <-done
}

// Failure describes a replica that is out of service.
type Failure struct {
	ID         volume.ID // or cluster.Group
	Err        error
	Rebuilding bool
	Pool       string // "" if it is not known
}

// Failures returns the replicas that are out of service, sorted by ID.
func (sv *Supervisor) Failures() (all []Failure) {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	for _, id := range slices.Sorted(maps.Keys(sv.failed)) {
		all = append(all, Failure{ID: id, Err: sv.failed[id].err, Rebuilding: sv.rebuilds[id] != nil, Pool: sv.poolOf[id]})
	}
	return all
}

// FailureOf returns the reason why a replica is out of service, or nil.
func (sv *Supervisor) FailureOf(id volume.ID) error {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	if b := sv.failed[id]; b != nil {
		return b.err
	}
	return nil
}

// IsRebuilding reports whether this node's replica of a volume is being rebuilt.
func (sv *Supervisor) IsRebuilding(id volume.ID) bool {
	_, ok := sv.rebuildOf(id)
	return ok
}
