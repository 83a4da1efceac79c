// Package survive lets a node continue without a lost majority.
//
// A forced recovery lets one node continue without the others, when most nodes are permanently lost
// or hold data that the admin wants to discard. The admin must request it (Survive), because no
// node can distinguish a lost peer from an unreachable one. Data that only the lost nodes had is
// lost. The steps are:
//
//  1. The decision is written to datadir.SurviveFile. From then on it is carried out, despite any crash.
//  2. Each group that has lost its majority is reopened without the lost members
//     (group/forceconfig.go). A volume's active images are fenced before it accepts changes
//     (fence.go).
//  3. The remaining changes go through the cluster log as ordinary commands: the lost nodes leave,
//     and each volume is placed on its remaining replicas.
//  4. The file is removed. Nodes that join later receive the volumes' missing replicas
//     (placement/missing.go).
//
// The cluster state marks the nodes as lost (cluster.Member.Lost, cluster.State.Removed). If such a
// node returns, every member notifies it of its eviction (package eviction).
//
// The package must never begin a recovery on its own. Floor 3.
package survive

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync/atomic"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/env"
	"trinas/replica/internal/lastquorum"
	"trinas/replica/internal/local"
	"trinas/replica/internal/peers"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// Network is the part of the transport that a Recovery uses.
type Network interface {
	Connected(to uint64) bool
	Reached(by uint64) bool
}

// Supervisor is the part of local.Supervisor that a Recovery uses.
type Supervisor interface {
	Exclusive(ctx context.Context, do func() error) error
	Reopen(groups []uint64) error
	FailureOf(id volume.ID) error
	IsRebuilding(id volume.ID) bool
	Votes(id volume.ID) bool
}

// Images is the part of images.Service that a Recovery uses.
type Images interface {
	Active(vol volume.ID) []volume.Image
	ForgetActivation(vol volume.ID, file volume.FileID)
}

// Config holds what a Recovery needs from the node.
type Config struct {
	*env.Env
	Cluster    *catalog.Catalog
	Peers      *peers.Table
	Replicas   *local.Table
	LastQuorum *lastquorum.Times
	Net        Network
	Supervisor Supervisor
	Images     Images
	// ClearLosses lets this node's members of groups vote, although they have lost state.
	ClearLosses func(groups []uint64) error
	// ClusterLogEnd returns the last entry of this node's log of the cluster group.
	ClusterLogEnd func() (term, index uint64)
}

// Recovery plans and carries out forced recoveries.
type Recovery struct {
	Config
	decision atomic.Pointer[decision] // set while one is in progress
}

// InProgress reports whether a decision has yet to be carried out.
func (rc *Recovery) InProgress() bool { return rc.decision.Load() != nil }

// decision is the content of datadir.SurviveFile.
type decision struct {
	Lost   []uint64 `json:"lost"`   // IDs of the lost nodes
	Groups []uint64 `json:"groups"` // groups that are forced to continue without them

	Unfenced []uint64 `json:"unfenced,omitempty"` // forced volumes whose images are not fenced yet
}

// Load loads the forced recovery that the previous run left unfinished, if there is one.
func (rc *Recovery) Load() error {
	raw, err := disk.ReadFile(rc.Disk, datadir.SurviveFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s := &decision{}
	if err == nil && datadir.HasWrongChecksum(raw) {
		err = errors.New("its checksum does not match; keep this node stopped, and copy its volumes with trinas rescue")
	}
	if err == nil {
		err = json.Unmarshal(raw, s)
	}
	if err != nil {
		return fmt.Errorf("read %s, which lists the lost nodes: %w", rc.Disk.Path(datadir.SurviveFile), err)
	}
	rc.decision.Store(s)
	return rc.ClearLosses(s.Groups)
}

// LeftOut returns a predicate for the members that a forced group must drop, or nil if the group is
// not forced. In a volume's group only this node remains. Any other surviving member gets a new
// replica, so its state need not be examined.
func (rc *Recovery) LeftOut(group uint64) func(id uint64) bool {
	s := rc.decision.Load()
	switch {
	case s == nil || !slices.Contains(s.Groups, group):
		return nil
	case group == cluster.Group:
		return func(id uint64) bool { return slices.Contains(s.Lost, id) }
	}
	return func(id uint64) bool { return id != rc.Self }
}

// save makes the decision durable and then publishes it in n.decision. It runs within
// Supervisor.Exclusive.
func (rc *Recovery) save(s *decision) error {
	raw, err := json.Marshal(s)
	if err == nil {
		err = disk.ReplaceFile(rc.Disk, datadir.SurviveFile, datadir.AddChecksum(raw))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", rc.Disk.Path(datadir.SurviveFile), err)
	}
	rc.decision.Store(s)
	return nil
}

// begin makes the decision durable and reopens the forced groups. It runs within
// Supervisor.Exclusive.
func (rc *Recovery) begin(s *decision) error {
	if err := rc.save(s); err != nil {
		return err
	}
	if err := rc.ClearLosses(s.Groups); err != nil {
		return err
	}
	return rc.Supervisor.Reopen(s.Groups)
}

// Step proposes the cluster commands that follow from the decision, and then ends the
// forced recovery. Call it periodically.
func (rc *Recovery) Step(ctx context.Context) {
	s := rc.decision.Load()
	if s == nil {
		return
	}
	rc.fenceForced(s)
	if s = rc.decision.Load(); len(s.Unfenced) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	g := rc.Replicas.Get(cluster.Group)
	if g == nil || g.CatchUp(ctx) != nil {
		return
	}
	do := func(c cluster.Command) bool {
		_, errno, err := rc.Cluster.Propose(ctx, c)
		if err != nil || errno != volume.OK {
			rc.Log.Debug("cannot remove the lost nodes yet; retrying", "do", c.Do, "errno", errno, "err", err)
		}
		return err == nil && errno == volume.OK
	}
	state := rc.Cluster.State()
	if slices.ContainsFunc(s.Groups, func(id uint64) bool { return !rc.isWithout(state, id, s.Lost) }) {
		// begin, or the Supervisor after a start, is still reopening the groups. Ending the
		// recovery now would make them open with the lost members.
		return
	}
	for _, id := range s.Lost {
		if m := state.Node(id); m != nil && m.Lost == 0 && !do(cluster.Command{Do: cluster.LeaveNode, Node: &cluster.Member{ID: id, Leaving: true}, From: []uint64{rc.Self}}) {
			return
		}
	}
	moving := false
	for i := range state.Volumes {
		v := &state.Volumes[i]
		forced := slices.Contains(s.Groups, uint64(v.ID))
		left := s.remainingReplicas(v, forced, rc.Self)
		switch {
		case len(left) == 0 || slices.Equal(left, v.Replicas) && len(v.Leaving) == 0:
			continue
		case len(v.Leaving) > 0 && !forced:
			moving = true // the move will complete, because the volume has a majority
			continue
		case len(v.Leaving) > 0 && !do(cluster.Command{Do: cluster.SettleVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: v.Replicas}}):
			return
		}
		if !do(cluster.Command{Do: cluster.PlaceVolume, Volume: &cluster.Volume{ID: v.ID, Replicas: left}, From: v.Replicas}) {
			return
		}
	}
	if moving {
		return
	}
	// It fails only if the node closes.
	_ = rc.Supervisor.Exclusive(rc.Context(), func() error { rc.end(state, s); return nil })
}

// end removes the completed decision s, unless a later one has replaced it meanwhile.
func (rc *Recovery) end(state cluster.State, s *decision) {
	if rc.decision.Load() != s {
		return
	}
	if err := rc.Disk.Remove(datadir.SurviveFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		rc.Log.Debug("cannot record that the lost nodes are removed; retrying", "err", err)
		return
	}
	if rc.Disk.SyncDir(".") != nil {
		return
	}
	rc.decision.Store(nil)
	rc.Cluster.Changed() // replicas retained during the recovery may now be removed
	rc.Log.Warn("this node continues without the lost nodes", "event", "survived", "peers", rc.Cluster.NodeNames(s.Lost))
}

// isWithout reports whether a group is open with no lost node among its voters, or its volume no
// longer exists.
func (rc *Recovery) isWithout(state cluster.State, group uint64, lost []uint64) bool {
	if group != cluster.Group && state.VolumeByID(volume.ID(group)) == nil {
		return true
	}
	g := rc.Replicas.Get(group)
	if g == nil {
		return false
	}
	st, _ := g.Status()
	return len(st.Voters) > 0 && !slices.ContainsFunc(lost, st.Votes)
}

// remainingReplicas returns the replicas that a volume keeps. It returns nil if the volume has lost its majority
// and is not forced on this node, because the decision is then not this node's to make.
func (s *decision) remainingReplicas(v *cluster.Volume, forced bool, self uint64) []uint64 {
	if forced {
		return []uint64{self}
	}
	left := slices.DeleteFunc(slices.Clone(v.Replicas), func(id uint64) bool { return slices.Contains(s.Lost, id) })
	if !quorum.Of(v.Replicas).HasMajority(left) {
		return nil
	}
	return left
}
