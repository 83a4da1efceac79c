package replica

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"trinas/replica/cluster"
	"trinas/replica/disk"
	"trinas/replica/internal/catalog"
	"trinas/replica/internal/datadir"
	"trinas/replica/internal/quorum"
	"trinas/replica/volume"
)

// datadir.SurviveFile records a forced recovery that is in progress.
//
// A forced recovery lets one node continue without the others, when most nodes are permanently lost
// or hold data that the admin wants to discard. The admin must request it (Survive), because no
// node can distinguish a lost peer from an unreachable one. Data that only the lost nodes had is
// lost. The steps are:
//
//  1. The decision is written to datadir.SurviveFile. From then on it is carried out, despite any crash.
//  2. Each group that has lost its majority is reopened without the lost members
//     (group/forceconfig.go). A volume's active images are fenced before it accepts changes
//     (member_survivefence.go).
//  3. The remaining changes go through the cluster log as ordinary commands: the lost nodes leave,
//     and each volume is placed on its remaining replicas.
//  4. The file is removed. Nodes that join later receive the volumes' missing replicas
//     (placement_missing.go).
//
// The cluster state marks the nodes as lost (cluster.Member.Lost, cluster.State.Removed). If such a
// node returns, every member notifies it of its eviction (member_evicted.go).

// survival is the content of datadir.SurviveFile.
type survival struct {
	Lost   []uint64 `json:"lost"`   // IDs of the lost nodes
	Groups []uint64 `json:"groups"` // groups that are forced to continue without them

	Unfenced []uint64 `json:"unfenced,omitempty"` // forced volumes whose images are not fenced yet
}

// openSurvival loads the forced recovery that the previous run left unfinished, if there is one.
func (n *Node) openSurvival() error {
	raw, err := disk.ReadFile(n.opt.Disk, datadir.SurviveFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s := &survival{}
	if err == nil && datadir.HasWrongChecksum(raw) {
		err = errors.New("its checksum does not match; keep this node stopped, and copy its volumes with trinas rescue")
	}
	if err == nil {
		err = json.Unmarshal(raw, s)
	}
	if err != nil {
		return fmt.Errorf("read %s, which lists the lost nodes: %w", n.opt.Disk.Path(datadir.SurviveFile), err)
	}
	n.survival.Store(s)
	return n.incarnations.ClearLosses(s.Groups)
}

// leftOut returns a predicate for the members that a forced group must drop, or nil if the group is
// not forced. In a volume's group only this node remains. Any other surviving member gets a new
// replica, so its state need not be examined.
func (n *Node) leftOut(group uint64) func(id uint64) bool {
	s := n.survival.Load()
	switch {
	case s == nil || !slices.Contains(s.Groups, group):
		return nil
	case group == cluster.Group:
		return func(id uint64) bool { return slices.Contains(s.Lost, id) }
	}
	return func(id uint64) bool { return id != n.id }
}

// saveSurvival makes the decision durable and then publishes it in n.survival. It runs on the
// followCluster goroutine.
func (n *Node) saveSurvival(s *survival) error {
	raw, err := json.Marshal(s)
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, datadir.SurviveFile, datadir.AddChecksum(raw))
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", n.opt.Disk.Path(datadir.SurviveFile), err)
	}
	n.survival.Store(s)
	return nil
}

// beginSurvival makes the decision durable and reopens the forced groups. It runs on the
// followCluster goroutine, like all code that opens and closes replicas.
func (n *Node) beginSurvival(s *survival) error {
	if err := n.saveSurvival(s); err != nil {
		return err
	}
	if err := n.incarnations.ClearLosses(s.Groups); err != nil {
		return err
	}
	return n.supervisor.Reopen(s.Groups)
}

// stepSurvival proposes the cluster commands that follow from the decision, and then ends the
// forced recovery. It is called by maintain.
func (n *Node) stepSurvival(ctx context.Context) {
	s := n.survival.Load()
	if s == nil {
		return
	}
	n.fenceForced(s)
	if s = n.survival.Load(); len(s.Unfenced) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, catalog.Timeout)
	defer cancel()
	g := n.replicas.Get(cluster.Group)
	if g == nil || g.CatchUp(ctx) != nil {
		return
	}
	do := func(c cluster.Command) bool {
		_, errno, err := n.cluster.Propose(ctx, c)
		if err != nil || errno != volume.OK {
			n.log.Debug("cannot go on yet without the nodes that are lost", "do", c.Do, "errno", errno, "err", err)
		}
		return err == nil && errno == volume.OK
	}
	state := n.cluster.State()
	if slices.ContainsFunc(s.Groups, func(id uint64) bool { return !n.isWithout(state, id, s.Lost) }) {
		// beginSurvival, or openVolumes after a start, is still reopening the groups. Ending the
		// recovery now would make them open with the lost members.
		return
	}
	for _, id := range s.Lost {
		if m := state.Node(id); m != nil && m.Lost == 0 && !do(cluster.Command{Do: cluster.LeaveNode, Node: &cluster.Member{ID: id, Leaving: true}, From: []uint64{n.id}}) {
			return
		}
	}
	moving := false
	for i := range state.Volumes {
		v := &state.Volumes[i]
		forced := slices.Contains(s.Groups, uint64(v.ID))
		left := s.remainingReplicas(v, forced, n.id)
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
	_ = n.supervisor.Exclusive(n.env.Context(), func() error { n.endSurvival(state, s); return nil })
}

// endSurvival removes the completed decision s, unless a later one has replaced it meanwhile.
func (n *Node) endSurvival(state cluster.State, s *survival) {
	if n.survival.Load() != s {
		return
	}
	if err := n.opt.Disk.Remove(datadir.SurviveFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Debug("cannot record that the lost nodes are removed; retrying", "err", err)
		return
	}
	if n.opt.Disk.SyncDir(".") != nil {
		return
	}
	n.survival.Store(nil)
	n.cluster.Changed() // replicas retained during the recovery may now be removed
	n.log.Warn("this node continues without the lost nodes", "event", "survived", "peers", n.cluster.NodeNames(s.Lost))
}

// isWithout reports whether a group is open with no lost node among its voters, or its volume no
// longer exists.
func (n *Node) isWithout(state cluster.State, group uint64, lost []uint64) bool {
	if group != cluster.Group && state.VolumeByID(volume.ID(group)) == nil {
		return true
	}
	g := n.replicas.Get(group)
	if g == nil {
		return false
	}
	st, _ := g.Status()
	return len(st.Voters) > 0 && !slices.ContainsFunc(lost, st.Votes)
}

// remainingReplicas returns the replicas that a volume keeps. It returns nil if the volume has lost its majority
// and is not forced on this node, because the decision is then not this node's to make.
func (s *survival) remainingReplicas(v *cluster.Volume, forced bool, self uint64) []uint64 {
	if forced {
		return []uint64{self}
	}
	left := slices.DeleteFunc(slices.Clone(v.Replicas), func(id uint64) bool { return slices.Contains(s.Lost, id) })
	if !quorum.Of(v.Replicas).HasMajority(left) {
		return nil
	}
	return left
}
