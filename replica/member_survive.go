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
	"trinas/replica/volume"
	"trinas/replica/wal"
)

// Where most nodes are lost for good, or hold other data than people want to go on with, one node goes on without them: its
// admin says so (Survive), since no node can tell lost from cut off. What only the lost ones had is gone then.
//
//  1. The decision is written to surviveFile: from then on it is carried out, whatever crashes.
//  2. Each group that has no majority left is opened anew, without the lost members (group/forceconfig.go).
//     A volume's active images are fenced before it accepts changes (member_survivefence.go).
//  3. The cluster's log gets the rest as ordinary commands: the lost nodes leave, and volumes have the replicas that are left.
//  4. The file goes. Nodes that join later get what the volumes lack (placement_missing.go).
//
// The cluster's log knows a lost node as such (Member.Lost, cluster.State.Removed), and every member tells it that when it comes back (member_evicted.go).
const surviveFile = "survive.json"

// survival is surviveFile.
type survival struct {
	Lost   []uint64 `json:"lost"`   // nodes
	Groups []uint64 `json:"groups"` // that go on without them by force

	Unfenced []uint64 `json:"unfenced,omitempty"` // those of them that are volumes whose images are not fenced yet
}

// openSurvival finds what the last run was at.
func (n *Node) openSurvival() error {
	raw, err := disk.ReadFile(n.opt.Disk, surviveFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s := &survival{}
	if err == nil {
		err = json.Unmarshal(raw, s)
	}
	if err != nil {
		return fmt.Errorf("read %s, which lists the lost nodes: %w", n.opt.Disk.Path(surviveFile), err)
	}
	n.survival.Store(s)
	return n.recall(s)
}

// recall has the members that go on by force count, although they may have forgotten what they answered for: nobody is left who knows better.
func (n *Node) recall(s *survival) error {
	if look(&n.lives, func(l *incarnationFile) bool { return len(l.Lost) == 0 }) {
		return nil
	}
	return n.lives.change(func(l *incarnationFile) {
		for _, id := range s.Groups {
			delete(l.Lost, id)
			if l.Lost[allGroups] != 0 && !slices.Contains(l.Regained, id) {
				l.Regained = append(l.Regained, id)
			}
		}
	})
}

// leftOut says which members a group is to go on without. In a volume's group this node is alone then: whoever else is left gets
// a new replica, and need not be asked what it has.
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

// saveSurvival makes the decision durable, and then current. Called by followCluster.
func (n *Node) saveSurvival(s *survival) error {
	raw, err := json.Marshal(s)
	if err == nil {
		err = disk.ReplaceFile(n.opt.Disk, surviveFile, raw)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", n.opt.Disk.Path(surviveFile), err)
	}
	n.survival.Store(s)
	return nil
}

// beginSurvival makes the decision durable and opens the groups again. Called by followCluster, as is all that opens and closes replicas.
func (n *Node) beginSurvival(s *survival) error {
	if err := n.saveSurvival(s); err != nil {
		return err
	}
	if err := n.recall(s); err != nil {
		return err
	}
	for _, id := range s.Groups {
		if g := n.group(id); g != nil {
			if id != cluster.Group { // which others expect to be there
				n.mu.Lock()
				n.forgetGroup(id)
				n.mu.Unlock()
			}
			if err := g.Close(); err != nil {
				n.log.Error("close a replica", "event", "replica-not-closed", "volume", g.Name, "err", err)
			}
		}
		n.mu.Lock()
		delete(n.broken, volume.ID(id))
		n.mu.Unlock()
		quiet := make(chan error, 1) // what was queued to the log comes before what is read there now (placement_retry.go)
		n.wal.Append(wal.Append{Group: n.wal.Group(id), Sync: true, Done: func(err error) { quiet <- err }})
		if err := <-quiet; err != nil {
			return err
		}
		if id == cluster.Group {
			n.reopenCluster()
		}
	}
	n.openVolumes()
	return nil
}

// stepSurvival puts into the cluster's log what follows from the decision, and ends it. Called by maintain.
func (n *Node) stepSurvival(ctx context.Context) {
	s := n.survival.Load()
	if s == nil {
		return
	}
	if n.fenceForced(s); len(n.survival.Load().Unfenced) > 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	g := n.group(cluster.Group)
	if g == nil || g.CatchUp(ctx) != nil {
		return
	}
	do := func(c cluster.Command) bool {
		_, errno, err := n.command(ctx, c)
		if err != nil || errno != volume.OK {
			n.log.Debug("cannot go on yet without the nodes that are lost", "do", c.Do, "errno", errno, "err", err)
		}
		return err == nil && errno == volume.OK
	}
	state := n.cluster.State()
	if slices.ContainsFunc(s.Groups, func(id uint64) bool { return !n.isWithout(state, id, s.Lost) }) {
		return // beginSurvival is at it, or openVolumes after a start: who ends it now has them open with the lost members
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
		left := s.left(v, forced, n.id)
		switch {
		case len(left) == 0 || slices.Equal(left, v.Replicas) && len(v.Leaving) == 0:
			continue
		case len(v.Leaving) > 0 && !forced:
			moving = true // which comes to its end: a majority is there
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
	if err := n.opt.Disk.Remove(surviveFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		n.log.Debug("cannot note that the lost nodes are out; retrying", "err", err)
		return
	}
	if n.opt.Disk.SyncDir(".") != nil {
		return
	}
	n.survival.Store(nil)
	n.cluster.Changed() // what was kept meanwhile may go
	n.log.Warn("this node continues without the lost nodes", "event", "survived", "peers", n.namesOf(state, s.Lost))
}

// isWithout reports whether a group is open without lost members, or its volume is gone.
func (n *Node) isWithout(state cluster.State, group uint64, lost []uint64) bool {
	if group != cluster.Group && state.VolumeByID(volume.ID(group)) == nil {
		return true
	}
	g := n.group(group)
	if g == nil {
		return false
	}
	st, _ := g.Status()
	return len(st.Voters) > 0 && !slices.ContainsFunc(lost, st.Votes)
}

// left are the replicas that a volume keeps; none: this node has not to say, since no majority of them is left, and the volume does
// not go on here.
func (s *survival) left(v *cluster.Volume, forced bool, self uint64) []uint64 {
	if forced {
		return []uint64{self}
	}
	left := slices.DeleteFunc(slices.Clone(v.Replicas), func(id uint64) bool { return slices.Contains(s.Lost, id) })
	if 2*len(left) <= len(v.Replicas) {
		return nil
	}
	return left
}

func (n *Node) namesOf(s cluster.State, ids []uint64) (names []string) {
	for _, id := range ids {
		if m := s.Node(id); m != nil {
			names = append(names, m.Name)
		} else {
			names = append(names, fmt.Sprintf("node %d", id))
		}
	}
	return names
}
