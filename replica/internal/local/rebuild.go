package local

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// A replica that cannot be reopened because its checkpoint or log is damaged is rebuilt on the same
// node from the other replicas. First it leaves the volume (place-volume without this node). Once
// that change is complete, it drops its data and its vote, and rejoins empty (place-volume with
// this node). A member that has lost its state therefore never counts toward a quorum. This node
// drives the whole procedure. It stores its progress on disk (rebuildFile), so that the rebuild
// resumes after a crash.
const (
	rebuildFile = "stage"
	rebuildOld  = "old" // the old replica's files, kept until the new one is complete
	stageLeave  = "leave"
	stageReturn = "return"
	rebuildNote = "it is being rebuilt from the other replicas"
)

// rebuild is the progress of the rebuild of one replica.
type rebuild struct {
	// Stage is stageLeave until no state of the old replica counts any more, then stageReturn. It
	// is "" while the rebuild has only been requested.
	Stage string `json:"stage"`
	// After is an index of the cluster log. The rebuild ignores cluster states older than that.
	After   uint64 `json:"after"`
	Discard bool   `json:"discard"` // remove the old copy before creating the new one
	Began   int64  `json:"began"`   // nanoseconds since 1970

	opened bool // this process has opened the new replica, which is then treated like any other
	ending bool // the old copy is being removed
}

// rebuildOf returns the progress of a replica's rebuild. ok is false if the replica is not being
// rebuilt.
func (sv *Supervisor) rebuildOf(id volume.ID) (r rebuild, ok bool) {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	if p := sv.rebuilds[id]; p != nil {
		return *p, true
	}
	return rebuild{}, false
}

// isBeingRebuilt reports whether a replica must not be opened or reopened because a rebuild is still
// replacing the old copy. The caller holds mu.
func (sv *Supervisor) isBeingRebuilt(id volume.ID) bool {
	r := sv.rebuilds[id]
	return r != nil && (r.Stage != stageReturn || !r.opened)
}

// mayOpen reports whether to open a replica now. The cluster state at the given log index assigns
// the replica to this node.
func (sv *Supervisor) mayOpen(id volume.ID, index uint64) bool {
	sv.mu.Lock()
	defer sv.mu.Unlock()
	switch r := sv.rebuilds[id]; {
	case sv.Replicas.Get(uint64(id)) != nil:
		return false
	case !sv.isBeingRebuilt(id):
		return sv.failed[id] == nil
	case r.Stage == stageReturn && index >= r.After:
		r.opened = true
		delete(sv.failed, id)
		return true
	}
	return false
}

// Rebuild rebuilds this node's replica of a volume from the other replicas. See
// replica.Node.RebuildReplica.
func (sv *Supervisor) Rebuild(ctx context.Context, name string, discard bool) error {
	if err := sv.RequireData(); err != nil {
		return err
	}
	_, v, err := sv.Cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	index, _ := sv.Cluster.Applied()
	sv.mu.RLock()
	under, b := sv.isBeingRebuilt(v.ID), sv.failed[v.ID]
	sv.mu.RUnlock()
	if under {
		return nil
	}
	if err := sv.CheckRebuild(ctx, v, b != nil, discard); err != nil {
		return err
	}
	r := &rebuild{After: index, Discard: discard, Began: time.Now().UnixNano()}
	sv.mu.Lock()
	last := sv.rebuilds[v.ID]
	if sv.isBeingRebuilt(v.ID) || last != nil && last.ending || sv.failed[v.ID] != b {
		sv.mu.Unlock()
		return fmt.Errorf("the replica of volume %q changed its state meanwhile; see trinas status, then try again", name)
	}
	sv.rebuilds[v.ID] = r
	sv.mu.Unlock()
	saved := *r
	if saved.Stage = stageLeave; b == nil {
		saved.Stage = stageReturn
	}
	err = sv.saveRebuild(v.ID, saved)
	sv.mu.Lock()
	switch {
	case err == nil:
		r.Stage = saved.Stage
	case last != nil:
		sv.rebuilds[v.ID] = last
	default:
		delete(sv.rebuilds, v.ID)
	}
	sv.mu.Unlock()
	if err != nil {
		return fmt.Errorf("rebuild the replica of volume %q: %w", name, err)
	}
	sv.setFailed(v.ID, errors.New(rebuildNote))
	sv.Log.Info("a replica is being rebuilt from the others", "event", "rebuild-begin", "volume", name)
	return nil
}

// rebuildIDs returns the volumes whose local replica is being rebuilt.
func (sv *Supervisor) rebuildIDs() []volume.ID {
	sv.mu.RLock()
	defer sv.mu.RUnlock()
	return slices.Sorted(maps.Keys(sv.rebuilds))
}

// rebuildView returns the cluster state, the volume's entry in it, and the applied index of the
// cluster log. ok is false while the state is older than the rebuild, or the rebuild has not been
// saved yet.
func (sv *Supervisor) rebuildView(id volume.ID, r rebuild) (s cluster.State, v *cluster.Volume, index uint64, ok bool) {
	index, _ = sv.Cluster.Applied() // the state read next is at least this recent
	s = sv.Cluster.State()
	return s, s.VolumeByID(id), index, index >= r.After && r.Stage != ""
}

// leaveRebuilds drops the old state of each rebuilding replica that has left its volume, and
// advances it to stageReturn. It runs in Run, like all code that opens and closes
// replicas.
func (sv *Supervisor) leaveRebuilds() {
	for _, id := range sv.rebuildIDs() {
		r, _ := sv.rebuildOf(id)
		_, v, index, ok := sv.rebuildView(id, r)
		if !ok || r.Stage != stageLeave || v == nil || sv.isAssigned(v) {
			continue
		}
		err := sv.setAside(id, r.Discard)
		if err == nil {
			r.Stage, r.After = stageReturn, index
			err = sv.saveRebuild(id, r)
		}
		if err != nil {
			sv.Log.Warn("cannot move the old copy of a replica aside; retrying", "event", "rebuild-held", "volume", v.Name, "err", err)
			continue
		}
		sv.mu.Lock()
		if p := sv.rebuilds[id]; p != nil {
			p.Stage, p.After = r.Stage, r.After
		}
		sv.mu.Unlock()
	}
}

// StepRebuilds proposes the next step of each rebuild to the cluster, and ends the finished
// rebuilds. Call it periodically.
func (sv *Supervisor) StepRebuilds(ctx context.Context) {
	for _, id := range sv.rebuildIDs() {
		r, _ := sv.rebuildOf(id)
		s, v, _, ok := sv.rebuildView(id, r)
		switch {
		case !ok || r.ending:
			continue
		case v == nil:
			sv.endRebuild(id, r, sv.Cluster.VolumeName(id), false) // the volume was deleted
			continue
		case len(v.Leaving) > 0:
			continue // one change at a time
		}
		here, short := slices.Contains(v.Replicas, sv.Self), v.UnderReplicated()
		self := s.Node(sv.Self)
		switch {
		case r.Stage == stageLeave && here && !short:
			sv.placeOn(ctx, v, quorum.Without(v.Replicas, sv.Self))
		case r.Stage == stageReturn && here && sv.Votes(id):
			sv.endRebuild(id, r, v.Name, true)
		case r.Stage == stageReturn && !here && !short:
			sv.endRebuild(id, r, v.Name, false) // another node has replaced this one
		case r.Stage == stageReturn && !here && self != nil && !self.Leaving:
			sv.placeOn(ctx, v, append(slices.Clone(v.Replicas), sv.Self))
		}
	}
}

// placeOn proposes a new set of replicas for a volume. The cluster state shows whether the proposal
// took effect.
func (sv *Supervisor) placeOn(ctx context.Context, v *cluster.Volume, replicas []uint64) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	_, errno, err := sv.Cluster.Propose(ctx, cluster.Command{Do: cluster.PlaceVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: replicas}, From: v.Replicas})
	if err != nil || errno != volume.OK {
		sv.Log.Debug("cannot change yet who keeps a volume", "volume", v.Name, "errno", errno, "err", err)
	}
}

// Votes reports whether this node's replica of a volume is a full voter, which implies that it has
// all the data.
func (sv *Supervisor) Votes(id volume.ID) bool {
	g := sv.Replicas.Get(uint64(id))
	if g == nil || g.Volume == nil {
		return false
	}
	st, _ := g.Status()
	return st.Votes(sv.Self) && !st.Joint
}

// endRebuild removes the old copy and then the record of the rebuild. It does so in the background,
// because removing the copy can take a long time.
func (sv *Supervisor) endRebuild(id volume.ID, r rebuild, name string, done bool) {
	sv.mu.Lock()
	p := sv.rebuilds[id]
	if p == nil || p.Began != r.Began || p.Stage != r.Stage { // another rebuild has begun
		sv.mu.Unlock()
		return
	}
	p.ending = true
	sv.mu.Unlock()
	sv.Go(func() {
		err := sv.removeRebuild(id)
		sv.mu.Lock()
		defer sv.mu.Unlock()
		if err != nil {
			p.ending = false
			sv.Log.Error("cannot remove the old copy of a rebuilt replica; retrying", "event", "replica-not-removed",
				"volume", name, "path", sv.Disk.Path(rebuildDir(id)), "err", err)
			return
		}
		delete(sv.rebuilds, id)
		for _, p := range sv.Pools.List() {
			p.NeedsPurge.Store(true) // the old copy may be in a named pool
		}
		if !done {
			sv.Cluster.Changed() // its remains are removed like those of any former replica
			return
		}
		sv.Log.Info("a replica was rebuilt", "event", "rebuild-end", "volume", name,
			"took", time.Since(time.Unix(0, r.Began)).Round(time.Millisecond))
	})
}
