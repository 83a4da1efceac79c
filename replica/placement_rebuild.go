package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/quorum"
	"trinas/replica/internal/status"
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

func rebuildDir(id volume.ID) string { return fmt.Sprintf("%s/%016x", datadir.RebuildsDir, uint64(id)) }

// loadRebuilds loads the rebuilds that were in progress when the node last stopped. It must run
// before openVolumes.
func (n *Node) loadRebuilds() error {
	names, err := n.opt.Disk.List(datadir.RebuildsDir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("look for replicas that are being rebuilt: %w", err)
	}
	for _, name := range names {
		id, err := strconv.ParseUint(name, 16, 64)
		if err != nil {
			continue
		}
		path := rebuildDir(volume.ID(id)) + "/" + rebuildFile
		b, err := disk.ReadFile(n.opt.Disk, path)
		if errors.Is(err, fs.ErrNotExist) {
			n.clearRebuild(volume.ID(id)) // the rebuild had not begun, or had finished
			// An earlier version may have left the old copy behind after a power failure.
			if old := rebuildDir(volume.ID(id)) + "/" + rebuildOld; n.fileExists(old) {
				n.log.Warn("an old copy of a replica is left over, and nothing needs it: remove it by hand", "event", "rebuild-left",
					"volume", n.cluster.VolumeName(volume.ID(id)), "path", n.opt.Disk.Path(old))
			}
			continue
		}
		r := &rebuild{}
		if err == nil {
			err = json.Unmarshal(b, r)
		}
		if err == nil && r.Stage != stageLeave && r.Stage != stageReturn {
			err = fmt.Errorf("stage %q is unknown", r.Stage)
		}
		if err != nil {
			n.log.Warn("the progress of an interrupted rebuild is unknown: start it again with trinas volume rebuild", "event", "rebuild-held",
				"volume", n.cluster.VolumeName(volume.ID(id)), "path", n.opt.Disk.Path(path), "err", err)
			continue
		}
		n.rebuilds[volume.ID(id)] = r
		n.setBroken(volume.ID(id), errors.New(rebuildNote))
	}
	return nil
}

// fileExists reports whether a file exists. Any disk error counts as absence.
func (n *Node) fileExists(name string) bool {
	_, err := n.opt.Disk.Stat(name)
	return err == nil
}

// clearRebuild removes the directory of a rebuild that has no stage file. It ignores errors,
// because anything left behind is harmless.
func (n *Node) clearRebuild(id volume.ID) {
	_ = n.opt.Disk.Remove(rebuildDir(id) + "/" + rebuildFile + ".new")
	_ = n.opt.Disk.Remove(rebuildDir(id))
}

// saveRebuild makes r durable.
func (n *Node) saveRebuild(id volume.ID, r rebuild) error {
	b, err := json.Marshal(r)
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, rebuildDir(id)+"/"+rebuildFile, b)
	}
	if err == nil {
		err = n.opt.Disk.SyncDir(".")
	}
	return err
}

// rebuildOf returns the progress of a replica's rebuild. ok is false if the replica is not being
// rebuilt.
func (n *Node) rebuildOf(id volume.ID) (r rebuild, ok bool) {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if p := n.rebuilds[id]; p != nil {
		return *p, true
	}
	return rebuild{}, false
}

// heldForRebuild reports whether a replica must not be opened or reopened because a rebuild is still
// replacing the old copy. The caller holds n.mu.
func (n *Node) heldForRebuild(id volume.ID) bool {
	r := n.rebuilds[id]
	return r != nil && (r.Stage != stageReturn || !r.opened)
}

// mayOpen reports whether to open a replica now. The cluster state at the given log index assigns
// the replica to this node.
func (n *Node) mayOpen(id volume.ID, index uint64) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch r := n.rebuilds[id]; {
	case n.groups[uint64(id)] != nil:
		return false
	case !n.heldForRebuild(id):
		return n.broken[id] == nil
	case r.Stage == stageReturn && index >= r.After:
		r.opened = true
		delete(n.broken, id)
		return true
	}
	return false
}

// RebuildReplica rebuilds this node's replica of a volume from the other replicas. The replica must
// be out of service. It returns once the request is durable; the rebuild continues automatically,
// even after a crash. On a node without a replica, it creates the replica that the volume is
// missing after an unfinished rebuild. With discard, the old copy is removed first instead of after
// the new one is complete, so the disk needs no space for both. An error explains what prevents the
// rebuild.
func (n *Node) RebuildReplica(ctx context.Context, name string, discard bool) error {
	if n.IsWitness() {
		return ErrWitness
	}
	_, v, err := n.cluster.CurrentVolume(ctx, name)
	if err != nil {
		return err
	}
	index, _ := n.cluster.Applied()
	n.mu.RLock()
	under, b := n.heldForRebuild(v.ID), n.broken[v.ID]
	n.mu.RUnlock()
	if under {
		return nil
	}
	if err := n.mayRebuild(ctx, v, b != nil, discard); err != nil {
		return err
	}
	r := &rebuild{After: index, Discard: discard, Began: time.Now().UnixNano()}
	n.mu.Lock()
	last := n.rebuilds[v.ID]
	if n.heldForRebuild(v.ID) || last != nil && last.ending || n.broken[v.ID] != b {
		n.mu.Unlock()
		return fmt.Errorf("the replica of volume %q changed its state meanwhile; see trinas status, then try again", name)
	}
	n.rebuilds[v.ID] = r
	n.mu.Unlock()
	saved := *r
	if saved.Stage = stageLeave; b == nil {
		saved.Stage = stageReturn
	}
	err = n.saveRebuild(v.ID, saved)
	n.mu.Lock()
	switch {
	case err == nil:
		r.Stage = saved.Stage
	case last != nil:
		n.rebuilds[v.ID] = last
	default:
		delete(n.rebuilds, v.ID)
	}
	n.mu.Unlock()
	if err != nil {
		return fmt.Errorf("rebuild the replica of volume %q: %w", name, err)
	}
	n.setBroken(v.ID, errors.New(rebuildNote))
	n.log.Info("a replica is being rebuilt from the others", "event", "rebuild-begin", "volume", name)
	return nil
}

// mayRebuild returns an error if a rebuild would lose the last good copy, or is impossible.
func (n *Node) mayRebuild(ctx context.Context, v *cluster.Volume, failed, discard bool) error {
	here := slices.Contains(v.Replicas, n.id)
	st := n.status(n.peers.Gather(ctx))
	i := slices.IndexFunc(st.Volumes, func(s VolumeStatus) bool { return s.ID == v.ID })
	if i < 0 {
		return fmt.Errorf("volume %q: %w (see trinas volume list)", v.Name, ErrNoVolume)
	}
	vs := st.Volumes[i]
	s := n.cluster.State()
	var other []string
	for _, r := range vs.Replicas {
		if m := s.NodeNamed(r.Node); r.Node != n.identity.Name && (m == nil || !slices.Contains(v.Replicas, m.ID)) {
			other = append(other, r.Node) // being rebuilt on that node
		}
	}
	switch {
	case here && !failed:
		return fmt.Errorf("the replica of volume %q on node %s is not out of service: trinas verify finds what is damaged in it, and repairs it", v.Name, n.identity.Name)
	case len(v.Leaving) > 0:
		return fmt.Errorf("volume %q is moving, away from %s: wait until trinas status shows it UpToDate", v.Name, strings.Join(n.cluster.NodeNames(v.Leaving), ", "))
	case len(v.Replicas) == 1:
		return fmt.Errorf("volume %q has no other replica to copy from: restore it from a backup", v.Name)
	case len(other) > 0:
		return fmt.Errorf("the replica of volume %q on node %s is being rebuilt: wait until trinas status shows it UpToDate", v.Name, strings.Join(other, ", "))
	case here && v.UnderReplicated():
		return fmt.Errorf("volume %q lacks a replica: rebuild that one first (trinas volume rebuild, on its node)", v.Name)
	case !here && !v.UnderReplicated():
		return fmt.Errorf("node %q has no replica of volume %q, which lacks none (see trinas status)", n.identity.Name, v.Name)
	case here:
		if err := status.CheckRebuild(&st, &vs, n.id); err != nil {
			return err
		}
	}
	room, _ := n.freeSpaceOn(n.id)
	if !discard && room < vs.UsedBytes {
		return fmt.Errorf("%d bytes are free in %s, and a new copy of volume %q takes %d: free some space, or remove the old copy first (--discard)",
			room, n.opt.Disk.Path("."), v.Name, vs.UsedBytes)
	}
	return nil
}

// rebuildIDs returns the volumes whose local replica is being rebuilt.
func (n *Node) rebuildIDs() []volume.ID {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return slices.Sorted(maps.Keys(n.rebuilds))
}

// rebuildView returns the cluster state, the volume's entry in it, and the applied index of the
// cluster log. ok is false while the state is older than the rebuild, or the rebuild has not been
// saved yet.
func (n *Node) rebuildView(id volume.ID, r rebuild) (s cluster.State, v *cluster.Volume, index uint64, ok bool) {
	index, _ = n.cluster.Applied() // the state read next is at least this recent
	s = n.cluster.State()
	return s, s.VolumeByID(id), index, index >= r.After && r.Stage != ""
}

// leaveRebuilds drops the old state of each rebuilding replica that has left its volume, and
// advances it to stageReturn. It runs in followCluster, like all code that opens and closes
// replicas.
func (n *Node) leaveRebuilds() {
	for _, id := range n.rebuildIDs() {
		r, _ := n.rebuildOf(id)
		_, v, index, ok := n.rebuildView(id, r)
		if !ok || r.Stage != stageLeave || v == nil || slices.Contains(v.Replicas, n.id) || slices.Contains(v.Leaving, n.id) {
			continue
		}
		err := n.setAside(id, r.Discard)
		if err == nil {
			r.Stage, r.After = stageReturn, index
			err = n.saveRebuild(id, r)
		}
		if err != nil {
			n.log.Warn("cannot move the old copy of a replica aside; retrying", "event", "rebuild-held", "volume", v.Name, "err", err)
			continue
		}
		n.mu.Lock()
		if p := n.rebuilds[id]; p != nil {
			p.Stage, p.After = r.Stage, r.After
		}
		n.mu.Unlock()
	}
}

// setAside moves a replica's files to rebuildOld, where they stay until the new replica is
// complete, and deletes its log. With discard, it removes the files instead. A copy that was set
// aside earlier is kept.
func (n *Node) setAside(id volume.ID, discard bool) error {
	old := rebuildDir(id) + "/" + rebuildOld
	_, err := n.opt.Disk.Stat(old)
	switch {
	case err == nil || discard:
		return n.removeReplica(id)
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	// After a crash, the stored cluster state must not ask for the old replica.
	if err := n.cluster.Save(); err != nil {
		return err
	}
	if err := n.opt.Disk.Rename(VolumeDir(id), old); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	for _, dir := range []string{rebuildDir(id), datadir.VolumesDir} {
		if err := n.opt.Disk.SyncDir(dir); err != nil {
			return err
		}
	}
	return n.forgetLog(id)
}

// stepRebuilds proposes the next step of each rebuild to the cluster, and ends the finished
// rebuilds. maintain calls it.
func (n *Node) stepRebuilds(ctx context.Context) {
	for _, id := range n.rebuildIDs() {
		r, _ := n.rebuildOf(id)
		s, v, _, ok := n.rebuildView(id, r)
		switch {
		case !ok || r.ending:
			continue
		case v == nil:
			n.endRebuild(id, r, n.cluster.VolumeName(id), false) // the volume was deleted
			continue
		case len(v.Leaving) > 0:
			continue // one change at a time
		}
		here, short := slices.Contains(v.Replicas, n.id), v.UnderReplicated()
		self := s.Node(n.id)
		switch {
		case r.Stage == stageLeave && here && !short:
			n.placeOn(ctx, v, quorum.Without(v.Replicas, n.id))
		case r.Stage == stageReturn && here && n.votes(id):
			n.endRebuild(id, r, v.Name, true)
		case r.Stage == stageReturn && !here && !short:
			n.endRebuild(id, r, v.Name, false) // another node has replaced this one
		case r.Stage == stageReturn && !here && self != nil && !self.Leaving:
			n.placeOn(ctx, v, append(slices.Clone(v.Replicas), n.id))
		}
	}
}

// placeOn proposes a new set of replicas for a volume. The cluster state shows whether the proposal
// took effect.
func (n *Node) placeOn(ctx context.Context, v *cluster.Volume, replicas []uint64) {
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	_, errno, err := n.cluster.Propose(ctx, cluster.Command{Do: cluster.PlaceVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: replicas}, From: v.Replicas})
	if err != nil || errno != volume.OK {
		n.log.Debug("cannot change yet who keeps a volume", "volume", v.Name, "errno", errno, "err", err)
	}
}

// votes reports whether this node's replica of a volume is a full voter, which implies that it has
// all the data.
func (n *Node) votes(id volume.ID) bool {
	g := n.group(uint64(id))
	if g == nil || g.Volume == nil {
		return false
	}
	st, _ := g.Status()
	return st.Votes(n.id) && !st.Joint
}

// endRebuild removes the old copy and then the record of the rebuild. It does so in the background,
// because removing the copy can take a long time.
func (n *Node) endRebuild(id volume.ID, r rebuild, name string, done bool) {
	n.mu.Lock()
	p := n.rebuilds[id]
	if p == nil || p.Began != r.Began || p.Stage != r.Stage { // another rebuild has begun
		n.mu.Unlock()
		return
	}
	p.ending = true
	n.mu.Unlock()
	n.env.Go(func() {
		err := n.removeRebuild(id)
		n.mu.Lock()
		defer n.mu.Unlock()
		if err != nil {
			p.ending = false
			n.log.Error("cannot remove the old copy of a rebuilt replica; retrying", "event", "replica-not-removed",
				"volume", name, "path", n.opt.Disk.Path(rebuildDir(id)), "err", err)
			return
		}
		delete(n.rebuilds, id)
		if !done {
			n.cluster.Changed() // its remains are removed like those of any former replica
			return
		}
		n.log.Info("a replica was rebuilt", "event", "rebuild-end", "volume", name,
			"took", time.Since(time.Unix(0, r.Began)).Round(time.Millisecond))
	})
}

// removeRebuild removes the old copy and then the stage file. Each step is durable before the next
// begins, so a crash never leaves the copy without the stage file. It may be called again after a
// failure.
func (n *Node) removeRebuild(id volume.ID) error {
	dir := rebuildDir(id)
	if _, err := n.opt.Disk.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return n.opt.Disk.SyncDir(datadir.RebuildsDir)
	}
	if err := n.opt.Disk.RemoveAll(dir + "/" + rebuildOld); err != nil {
		return err
	}
	if err := n.opt.Disk.SyncDir(dir); err != nil {
		return err
	}
	// An interrupted save may have left the ".new" file.
	for _, name := range []string{rebuildFile + ".new", rebuildFile} {
		if err := n.opt.Disk.Remove(dir + "/" + name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := n.opt.Disk.SyncDir(dir); err != nil {
		return err
	}
	if err := n.opt.Disk.Remove(dir); err != nil {
		return err
	}
	return n.opt.Disk.SyncDir(datadir.RebuildsDir)
}
